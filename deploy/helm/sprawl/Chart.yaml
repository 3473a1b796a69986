apiVersion: v2
name: sprawl
description: A Kafka-compatible broker in Python, deployed as a cluster behind one service.
type: application
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.25.0-0"
