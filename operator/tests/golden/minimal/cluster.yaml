# The smallest resource of an open cluster: it names no mode, and has run since an earlier release.
apiVersion: holdfast.dev/v1alpha1
kind: HoldfastCluster
metadata:
  name: minimal
  namespace: default
  uid: 11111111-1111-4111-8111-111111111111
spec: {}
status: {clusterId: c-1}
