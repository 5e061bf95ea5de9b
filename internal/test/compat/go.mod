// This module is never published. It keeps the dependencies of its tests out of the library's go.mod.
module github.com/swactor/provisioning/internal/test/compat

go 1.27.0

replace (
	github.com/swactor/provisioning => ../../..
	github.com/swactor/provisioning/contrib/azure => ../../../contrib/azure
	github.com/swactor/provisioning/contrib/boltstore => ../../../contrib/boltstore
	github.com/swactor/provisioning/contrib/command => ../../../contrib/command
	github.com/swactor/provisioning/contrib/ec2 => ../../../contrib/ec2
	github.com/swactor/provisioning/contrib/gce => ../../../contrib/gce
	github.com/swactor/provisioning/contrib/github => ../../../contrib/github
	github.com/swactor/provisioning/contrib/hetzner => ../../../contrib/hetzner
	github.com/swactor/provisioning/contrib/libvirt => ../../../contrib/libvirt
	github.com/swactor/provisioning/contrib/openstack => ../../../contrib/openstack
	github.com/swactor/provisioning/contrib/pgstore => ../../../contrib/pgstore
	github.com/swactor/provisioning/contrib/replicas => ../../../contrib/replicas
	github.com/swactor/provisioning/contrib/replicas/etcdtest => ../../../contrib/replicas/etcdtest
	github.com/swactor/provisioning/contrib/sshboot => ../../../contrib/sshboot
	github.com/swactor/provisioning/contrib/vastai => ../../../contrib/vastai
	github.com/swactor/provisioning/contrib/vsphere => ../../../contrib/vsphere
)

require (
	github.com/Azure/azure-sdk-for-go/sdk/azcore v1.25.0
	github.com/digitalocean/go-libvirt v0.0.0-20261013170128-efbbdf578ac8
	github.com/gophercloud/gophercloud/v2 v2.16.0
	github.com/jackc/pgx/v5 v5.14.1
	github.com/stretchr/testify v1.12.1
	github.com/swactor/provisioning v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/azure v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/boltstore v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/command v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/ec2 v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/gce v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/github v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/hetzner v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/libvirt v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/openstack v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/pgstore v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/replicas v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/replicas/etcdtest v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/sshboot v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/vastai v0.0.0-20270110132301-9fda08e78b49
	github.com/swactor/provisioning/contrib/vsphere v0.0.0-20270110132301-9fda08e78b49
	github.com/vmware/govmomi v0.56.2
	go.etcd.io/etcd/client/v3 v3.7.5
	golang.org/x/crypto v0.62.0
	google.golang.org/api v0.319.0
)

require (
	cloud.google.com/go/auth v0.24.8 // indirect
	cloud.google.com/go/auth/oauth2adapt v0.3.1 // indirect
	cloud.google.com/go/compute/metadata v0.10.0 // indirect
	github.com/Azure/azure-sdk-for-go/sdk/internal v1.14.0 // indirect
	github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9 v9.0.1 // indirect
	github.com/aws/aws-sdk-go-v2 v1.52.1 // indirect
	github.com/aws/aws-sdk-go-v2/config v1.34.9 // indirect
	github.com/aws/aws-sdk-go-v2/credentials v1.22.9 // indirect
	github.com/aws/aws-sdk-go-v2/feature/ec2/imds v1.20.23 // indirect
	github.com/aws/aws-sdk-go-v2/internal/configsources v1.5.26 // indirect
	github.com/aws/aws-sdk-go-v2/internal/endpoints/v2 v2.8.26 // indirect
	github.com/aws/aws-sdk-go-v2/internal/v4a v1.5.26 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/accept-encoding v1.13.36 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/presigned-url v1.14.26 // indirect
	github.com/aws/aws-sdk-go-v2/service/signin v1.16.9 // indirect
	github.com/aws/aws-sdk-go-v2/service/sso v1.41.9 // indirect
	github.com/aws/aws-sdk-go-v2/service/ssooidc v1.46.9 // indirect
	github.com/aws/aws-sdk-go-v2/service/sts v1.57.9 // indirect
	github.com/aws/smithy-go v1.35.0 // indirect
	github.com/beorn7/perks v1.0.1 // indirect
	github.com/cenkalti/backoff/v7 v7.0.3 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/coreos/go-semver v0.3.1 // indirect
	github.com/coreos/go-systemd/v22 v22.8.0 // indirect
	github.com/dustin/go-humanize v1.1.0 // indirect
	github.com/felixge/httpsnoop v1.1.0 // indirect
	github.com/go-logr/logr v1.4.4 // indirect
	github.com/go-logr/stdr v1.2.2 // indirect
	github.com/golang-jwt/jwt/v5 v5.5.0 // indirect
	github.com/golang/protobuf v1.5.4 // indirect
	github.com/google/go-cmp v0.7.0 // indirect
	github.com/google/go-github/v94 v94.0.0 // indirect
	github.com/google/go-querystring v1.2.0 // indirect
	github.com/google/s2a-go v0.1.11 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/googleapis/enterprise-certificate-proxy v0.3.26 // indirect
	github.com/googleapis/gax-go/v2 v2.27.1 // indirect
	github.com/gorilla/websocket v1.5.4-0.20250319132907-e064f32e3674 // indirect
	github.com/grpc-ecosystem/go-grpc-middleware/providers/prometheus v1.1.1 // indirect
	github.com/grpc-ecosystem/go-grpc-middleware/v2 v2.3.4 // indirect
	github.com/grpc-ecosystem/grpc-gateway/v2 v2.35.0 // indirect
	github.com/hetznercloud/hcloud-go/v2 v2.54.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.4 // indirect
	github.com/jonboulle/clockwork v0.5.0 // indirect
	github.com/kdomanski/iso9660 v0.4.0 // indirect
	github.com/munnerz/goautoneg v0.0.0-20191010083416-a7dc8b61c822 // indirect
	github.com/pandatix/go-abnf v0.6.0 // indirect
	github.com/prometheus/client_golang v1.25.0 // indirect
	github.com/prometheus/client_model v0.6.3 // indirect
	github.com/prometheus/common v0.75.0 // indirect
	github.com/prometheus/procfs v0.23.0 // indirect
	github.com/rogpeppe/go-internal v1.16.0 // indirect
	github.com/sirupsen/logrus v1.10.3 // indirect
	github.com/soheilhy/cmux v0.1.5 // indirect
	github.com/spf13/pflag v1.1.0 // indirect
	github.com/tmc/grpc-websocket-proxy v0.0.0-20220101234140-673ab2c3ae75 // indirect
	github.com/xiang90/probing v0.0.0-20221125231312-a49e3df8f510 // indirect
	go.etcd.io/bbolt v1.5.1 // indirect
	go.etcd.io/etcd/api/v3 v3.7.5 // indirect
	go.etcd.io/etcd/client/pkg/v3 v3.7.5 // indirect
	go.etcd.io/etcd/pkg/v3 v3.7.5 // indirect
	go.etcd.io/etcd/server/v3 v3.7.5 // indirect
	go.etcd.io/raft/v3 v3.7.0 // indirect
	go.opentelemetry.io/auto/sdk v1.2.2 // indirect
	go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc v0.73.0 // indirect
	go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp v0.73.0 // indirect
	go.opentelemetry.io/otel v1.48.0 // indirect
	go.opentelemetry.io/otel/exporters/otlp/otlptrace v1.48.0 // indirect
	go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc v1.48.0 // indirect
	go.opentelemetry.io/otel/log v1.48.0 // indirect
	go.opentelemetry.io/otel/metric v1.48.0 // indirect
	go.opentelemetry.io/otel/sdk v1.48.0 // indirect
	go.opentelemetry.io/otel/trace v1.48.0 // indirect
	go.opentelemetry.io/proto/otlp v1.12.0 // indirect
	go.uber.org/multierr v1.11.0 // indirect
	go.uber.org/zap v1.28.0 // indirect
	go.yaml.in/yaml/v2 v2.4.5 // indirect
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/net v0.65.0 // indirect
	golang.org/x/oauth2 v0.38.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	golang.org/x/time v0.16.0 // indirect
	google.golang.org/genproto/googleapis/api v0.0.0-20261221170044-6871568f69e5 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5 // indirect
	google.golang.org/grpc v1.86.0 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
	gopkg.in/natefinch/lumberjack.v2 v2.2.1 // indirect
	gopkg.in/yaml.v3 v3.0.1 // indirect
	k8s.io/utils v0.0.0-20260626114624-be93311217bd // indirect
	sigs.k8s.io/yaml v1.6.0 // indirect
)
