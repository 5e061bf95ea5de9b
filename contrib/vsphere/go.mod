module github.com/swactor/provisioning/contrib/vsphere

go 1.27.0

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20270110132301-9fda08e78b49
	github.com/vmware/govmomi v0.56.2
)

require (
	github.com/google/uuid v1.6.0 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/crypto v0.62.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	gopkg.in/yaml.v3 v3.0.1 // indirect
)

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/sshboot => ../sshboot
