// This module is never published. It keeps the dependencies of its tests out of the library's go.mod.
module github.com/swactor/provisioning/internal/test/compat

go 1.26.7

replace github.com/swactor/provisioning => ../../..

require github.com/stretchr/testify v1.12.1

require (
	github.com/swactor/provisioning v0.0.0-20270104200004-d6501acd270b
	go.yaml.in/yaml/v3 v3.0.5 // indirect
)
