module github.com/swactor/provisioning/internal/test/e2e/jobsystems

go 1.26.0

replace github.com/swactor/provisioning => ../../../..

replace github.com/swactor/provisioning/contrib/boltstore => ../../../../contrib/boltstore

replace github.com/swactor/provisioning/contrib/command => ../../../../contrib/command

replace github.com/swactor/provisioning/contrib/sshboot => ../../../../contrib/sshboot

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20261228120123-54dfa2693316
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20261228120123-54dfa2693316
	github.com/swactor/provisioning/contrib/command v0.0.0-20261228120123-54dfa2693316
)

require (
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20261228120123-54dfa2693316 // indirect
	go.etcd.io/bbolt v1.5.1 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/crypto v0.59.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
)
