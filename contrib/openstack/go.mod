module github.com/swactor/provisioning/contrib/openstack

go 1.27.0

require (
	github.com/gophercloud/gophercloud/v2 v2.16.0
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20270110132301-9fda08e78b49
)

require (
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/crypto v0.62.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/sshboot => ../sshboot
