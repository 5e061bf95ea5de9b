// This module is never published. Its path lets it use the browser of the tests of examples/localfleet.
module github.com/swactor/provisioning/examples/localfleet/page

go 1.26.0

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20261228120123-54dfa2693316
	github.com/swactor/provisioning/examples/localfleet v0.0.0-20261228120123-54dfa2693316
)

require (
	github.com/chromedp/cdproto v0.159.0 // indirect
	github.com/chromedp/chromedp v0.23.0 // indirect
	github.com/go-json-experiment/json v0.0.0-20260213210345-44df1a37e875 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
)

replace (
	github.com/swactor/provisioning => ../../../..
	github.com/swactor/provisioning/contrib/boltstore => ../../../../contrib/boltstore
	github.com/swactor/provisioning/contrib/prometheus => ../../../../contrib/prometheus
	github.com/swactor/provisioning/contrib/sshboot => ../../../../contrib/sshboot
	github.com/swactor/provisioning/examples/localfleet => ../../../../examples/localfleet
)
