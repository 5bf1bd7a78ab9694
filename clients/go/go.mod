module holdfast.dev/client

go 1.23
