"""Checks change data capture: `trial` uses real PostgreSQL and Debezium, and `model` imitates their events for CI."""
