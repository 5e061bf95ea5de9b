module github.com/swactor/provisioning/contrib/boltstore

go 1.27.0

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	go.etcd.io/bbolt v1.5.1
	golang.org/x/sys v0.51.0
	pgregory.net/rapid v1.3.0
)

require go.yaml.in/yaml/v3 v3.0.6 // indirect

replace github.com/swactor/provisioning => ../..
