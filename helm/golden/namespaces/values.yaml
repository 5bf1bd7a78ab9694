# For a user with full access to two namespaces and that of the release, and none elsewhere. Another release installs the CRDs.
watchNamespaces: [team-a, team-b]
rbac:
  clusterReader: false
  aggregatedRoles: false
crds:
  enabled: false
networkPolicy:
  enabled: true
test:
  endpoint: http://prod.team-a.svc:7700
