// etcd's tests require this module, which has no release. The packages that are used here do not import it.
module go.etcd.io/etcd/cache/v3

go 1.26.0
