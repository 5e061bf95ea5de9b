module github.com/swactor/provisioning/contrib/github

go 1.27.0

replace github.com/swactor/provisioning => ../..

require (
	github.com/getkin/kin-openapi v0.154.0
	github.com/golang-jwt/jwt/v5 v5.5.0
	github.com/google/go-github/v94 v94.0.0
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
)

require (
	github.com/go-openapi/jsonpointer v1.0.6 // indirect
	github.com/google/go-querystring v1.2.0 // indirect
	github.com/santhosh-tekuri/jsonschema/v6 v6.0.3 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	go.yaml.in/yaml/v4 v4.0.0 // indirect
	golang.org/x/oauth2 v0.38.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)
