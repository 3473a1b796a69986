"""Answers other brokers' queries about this broker's topics, clients, traffic and unread records."""
