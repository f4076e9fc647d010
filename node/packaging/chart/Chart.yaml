apiVersion: v2
name: starling
description: One PoP of Starling, a CDN in one binary
version: 0.6.0
appVersion: 0.6.0
# The pods use the `sleep` action of lifecycle hooks.
kubeVersion: ">=1.30.0-0"
annotations:
  licenses: Apache-2.0
