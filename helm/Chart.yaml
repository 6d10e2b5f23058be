apiVersion: v2
name: rookery
description: A clustered MQTT broker that does not lose what it acknowledged
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.27.0-0"
keywords: [mqtt, broker, iot, messaging]
annotations:
  artifacthub.io/license: Apache-2.0
