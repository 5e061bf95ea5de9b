module github.com/swactor/provisioning/contrib/vsphere

go 1.26.0

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270106073427-0601338fd1d2
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20270106073427-0601338fd1d2
	github.com/vmware/govmomi v0.56.2
)

require (
	github.com/google/uuid v1.6.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/crypto v0.59.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
	gopkg.in/yaml.v3 v3.0.1 // indirect
)

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/sshboot => ../sshboot
