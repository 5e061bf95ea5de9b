module github.com/swactor/provisioning/contrib/libvirt

go 1.27.0

require (
	github.com/digitalocean/go-libvirt v0.0.0-20261013170128-efbbdf578ac8
	github.com/kdomanski/iso9660 v0.4.0
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20270110132301-9fda08e78b49
	golang.org/x/crypto v0.62.0
)

require (
	go.etcd.io/bbolt v1.5.1 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/boltstore => ../boltstore

replace github.com/swactor/provisioning/contrib/sshboot => ../sshboot
