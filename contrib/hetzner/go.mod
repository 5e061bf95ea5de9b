module github.com/swactor/provisioning/contrib/hetzner

go 1.26.0

require (
	github.com/hetznercloud/hcloud-go/v2 v2.52.0
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270106073427-0601338fd1d2
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20270106073427-0601338fd1d2
)

require (
	github.com/beorn7/perks v1.0.1 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/munnerz/goautoneg v0.0.0-20191010083416-a7dc8b61c822 // indirect
	github.com/prometheus/client_golang v1.24.1 // indirect
	github.com/prometheus/client_model v0.6.2 // indirect
	github.com/prometheus/common v0.70.1 // indirect
	github.com/prometheus/procfs v0.21.1 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/crypto v0.59.0 // indirect
	golang.org/x/net v0.62.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
	golang.org/x/text v0.44.0 // indirect
	google.golang.org/protobuf v1.36.11 // indirect
)

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/sshboot => ../sshboot
