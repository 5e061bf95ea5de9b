module github.com/swactor/provisioning/examples/github

go 1.26.0

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/boltstore => ../../contrib/boltstore

replace github.com/swactor/provisioning/contrib/github => ../../contrib/github

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270104200004-d6501acd270b
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20270104200004-d6501acd270b
	github.com/swactor/provisioning/contrib/github v0.0.0-20270104200004-d6501acd270b
)

require (
	github.com/google/go-github/v93 v93.0.0 // indirect
	github.com/google/go-querystring v1.2.0 // indirect
	go.etcd.io/bbolt v1.5.1 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/sys v0.49.0 // indirect
)
