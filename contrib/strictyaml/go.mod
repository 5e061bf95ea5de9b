module github.com/swactor/provisioning/contrib/strictyaml

go 1.27.0

require (
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	go.yaml.in/yaml/v4 v4.0.0
)

require go.yaml.in/yaml/v3 v3.0.6 // indirect

replace github.com/swactor/provisioning => ../..
