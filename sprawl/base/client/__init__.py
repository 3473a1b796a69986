"""Reads and writes the topics of any Kafka cluster through their leaders. Read `topic_client.py` first."""
