module github.com/swactor/provisioning/internal/test/bench/stack

go 1.26.0

replace (
	github.com/swactor/provisioning => ../../../..
	github.com/swactor/provisioning/contrib/boltstore => ../../../../contrib/boltstore
)

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20261228120123-54dfa2693316
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20261228120123-54dfa2693316
)

require (
	go.etcd.io/bbolt v1.5.1 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/sys v0.49.0 // indirect
)
