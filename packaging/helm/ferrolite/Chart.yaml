apiVersion: v2
name: ferrolite
description: A replicated SQLite database with an HTTP API
type: application
kubeVersion: ">=1.25.0-0"
version: 1.3.0
