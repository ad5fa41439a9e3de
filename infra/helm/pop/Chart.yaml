apiVersion: v2
name: pop
description: A cluster of pop nodes, which cache content and serve it over HTTP and to other nodes
type: application
version: 0.1.2
appVersion: 0.1.2
kubeVersion: ">=1.28.0-0"
