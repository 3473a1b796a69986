apiVersion: v2
name: sprawl
description: A Kafka-compatible broker in Python. A cluster behind one service, any node answers for all.
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.25.0-0"
