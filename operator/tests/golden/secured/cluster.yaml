# A resource with every security setting that affects an object.
apiVersion: holdfast.dev/v1alpha1
kind: HoldfastCluster
metadata:
  name: prod
  namespace: data
  uid: 33333333-3333-4333-8333-333333333333
spec:
  security:
    mode: Enforced
    tenants: [billing]
    tls:
      issuerRef: {name: company, kind: ClusterIssuer}
      extraNames: [locks.example.com, 192.0.2.7]
    clientCA: {configMapName: spiffe, key: bundle.pem}
    outageGraceHours: 12
