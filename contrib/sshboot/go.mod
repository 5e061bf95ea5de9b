module github.com/swactor/provisioning/contrib/sshboot

go 1.26.0

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270106073427-0601338fd1d2
	go.yaml.in/yaml/v3 v3.0.5
	golang.org/x/crypto v0.59.0
	pgregory.net/rapid v1.3.0
)

require golang.org/x/sys v0.50.0 // indirect

replace github.com/swactor/provisioning => ../..
