apiVersion: v2
name: holdfast
description: Kubernetes operator for Holdfast, a distributed lock and configuration service. Bootstraps, scales, upgrades and repairs clusters.
type: application
version: 0.5.0
appVersion: 0.5.0
keywords:
  - lock
  - configuration
  - leader-election
  - raft
  - operator
