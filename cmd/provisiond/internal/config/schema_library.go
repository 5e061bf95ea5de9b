// This file describes the keys that come from types of the library. It cannot carry these tags itself, because the
// service has other defaults. The keys and their types are still taken from the fields.

package config

import (
	"reflect"

	"github.com/swactor/provisioning"
)

var libraryTags = map[reflect.Type]map[string]reflect.StructTag{
	reflect.TypeFor[provisioning.NodeShape](): {
		"image":           `verbatim:"true" doc:"The name or ID of the image. A change replaces the machines."`,
		"instanceType":    `doc:"The provider's name for the type of machine, such as m7i.large or cx33."`,
		"region":          `doc:"The provider's name for the region or location."`,
		"zone":            `doc:"A part of the region, such as an availability zone."`,
		"interruptible":   `doc:"Whether to rent a spot machine, which the provider may take back."`,
		"maxPricePerHour": `doc:"The highest price to accept, in the currency of the provider."`,
		"diskGB":          `doc:"The size of the disk, in GB."`,
		"gpuName":         `doc:"The provider's name for the model of the GPU."`,
		"minGPURAMMB":     `doc:"The minimum memory of the GPU, in MB."`,
		"minDownMbps":     `doc:"The minimum download speed, in Mbit/s."`,
		"minUpMbps":       `doc:"The minimum upload speed, in Mbit/s."`,
		"minReliability":  `doc:"The minimum reliability of the host, from 0 to 1."`,
		"requireVerified": `doc:"Whether to rent only from hosts that the provider has verified."`,
		"providerLabels":  `doc:"The labels or tags that the machines get at the provider."`,
	},
	reflect.TypeFor[provisioning.Rollout](): {
		"surge":           `doc:"How many additional machines a rollout may rent, such as 1 or 25%. Not for a quorum, a gang or a task."`,
		"maxUnavailable":  `doc:"How many machines may be missing during a rollout, such as 1 or 25%."`,
		"minReadySeconds": `doc:"How long a new machine has to be ready before it counts as up."`,
		"haltAfter":       `doc:"The number of failures after which a rollout halts and rolls back, or -1 for never. Default: 3."`,
	},
	reflect.TypeFor[provisioning.Health](): {
		"toleranceSeconds":  `doc:"How long a machine may be silent before it is replaced, at least 3m. Default: 10m."`,
		"maxAgeSeconds":     `doc:"The age at which a machine is replaced, such as 7d."`,
		"maxUnreplaced":     `doc:"How many machines may be given up on suspicion or as canaries without a successor, such as 3 or 10%. A percentage means at least 2, and 100% means no limit. Default: 10%."`,
		"keepFailedSeconds": `doc:"How long to keep a failed machine so that you can log in, up to 24h. Not for a quorum, a gang or a task."`,
	},
	reflect.TypeFor[provisioning.Capacity](): {
		"alternatives":       `doc:"The machines that the group may rent. If one is sold out, it takes another."`,
		"spread":             `doc:"Prefers the alternative with the fewest machines within a rank."`,
		"together":           `doc:"Whether to keep all machines in one alternative, such as one zone."`,
		"returnAfterSeconds": `doc:"How long a machine has to be ready before it may be replaced by one of a better rank. By default it stays."`,
		"keepStandIns":       `doc:"Whether to keep the machine that has stood in for a leaving one, so that a move rents one machine instead of two."`,
	},
	reflect.TypeFor[provisioning.Alternative](): {
		"name":         `required:"true" doc:"A name for the status and the metrics, which is unique in the group."`,
		"rank":         `doc:"Lower ranks are tried first. Default: 0."`,
		"provider":     `doc:"The name of a provider. Default: that of the group."`,
		"shape":        `doc:"Overrides keys of the group's shape."`,
		"pricePerHour": `doc:"The most that you expect to pay for a machine. It counts towards maxSpendPerHour."`,
	},
}
