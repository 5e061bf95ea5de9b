module github.com/swactor/provisioning/examples/survive

go 1.27.0

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/boltstore => ../../contrib/boltstore

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20270110132301-9fda08e78b49
)

require (
	go.etcd.io/bbolt v1.5.1 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/sys v0.51.0 // indirect
)
