apiVersion: v2
name: muster
description: A cluster of Muster nodes, for configuration management and provisioning
type: application
# A release sets both versions.
version: 0.0.0
appVersion: dev
kubeVersion: ">=1.27.0-0"
