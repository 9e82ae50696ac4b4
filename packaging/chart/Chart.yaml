apiVersion: v2
name: quorra
description: A replicated key-value store that is a drop-in replacement for etcd.
type: application
version: 0.5.0
appVersion: 0.5.0
# The StatefulSet's volume retention policy is enabled by default from 1.27.
kubeVersion: ">=1.27.0-0"
