module github.com/swactor/provisioning/examples/dbaas

go 1.27.0

replace github.com/swactor/provisioning => ../..

replace github.com/swactor/provisioning/contrib/boltstore => ../../contrib/boltstore

require (
	github.com/beorn7/perks v1.0.1 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.4 // indirect
	github.com/munnerz/goautoneg v0.0.0-20191010083416-a7dc8b61c822 // indirect
	github.com/pandatix/go-abnf v0.6.0 // indirect
	github.com/prometheus/client_model v0.6.3 // indirect
	github.com/prometheus/common v0.75.0 // indirect
	github.com/prometheus/procfs v0.23.0 // indirect
	go.etcd.io/bbolt v1.5.1 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

require (
	github.com/google/renameio/v2 v2.0.2
	github.com/jackc/pgx/v5 v5.14.1
	github.com/prometheus/client_golang v1.25.0
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/pgstore v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/prometheus v0.0.0-20270110132301-9fda08e78b49
	pgregory.net/rapid v1.3.0
)

replace github.com/swactor/provisioning/contrib/pgstore => ../../contrib/pgstore

replace github.com/swactor/provisioning/contrib/prometheus => ../../contrib/prometheus
