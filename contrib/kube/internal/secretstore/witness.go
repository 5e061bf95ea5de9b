// This file lets the next owner of a store notice a restore in place, which keeps the UID of the head.
//
// Such a restore overwrites the Secrets of the backup, but deletes none that are newer. So an owner that closes the store leaves
// an empty Secret, a witness, whose name has the sequence that the head has reached. The next owner compares and deletes it.

package secretstore

import (
	"context"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// witnessLabel has the Founded of the store to which a witness belongs.
const witnessLabel = "provisioning.swactor.io/witness"

func witnessSelector(state headState) client.MatchingLabels {
	return client.MatchingLabels{witnessLabel: string(state.Founded)}
}

func witnessPrefix(config Config) string { return config.Key.Name + "-reached-" }

func createWitness(ctx context.Context, config Config, state headState) error {
	name := witnessPrefix(config) + strconv.FormatUint(state.Sequence, 10)
	witness := &corev1.Secret{Namespace: config.Key.Namespace, Name: name, Labels: witnessSelector(state)}
	return client.IgnoreAlreadyExists(config.Writer.Create(ctx, witness))
}

// readWitnesses returns the names of the witnesses of a store, and the highest sequence among them.
func readWitnesses(ctx context.Context, config Config, state headState) (names []string, reached uint64, err error) {
	var secrets corev1.SecretList
	err = config.Reader.List(ctx, &secrets, client.InNamespace(config.Key.Namespace), witnessSelector(state))
	if err != nil {
		return nil, 0, err
	}
	for _, secret := range secrets.Items {
		number, hasPrefix := strings.CutPrefix(secret.Name, witnessPrefix(config))
		sequence, err := strconv.ParseUint(number, 10, 64)
		if hasPrefix && err == nil { // The others belong to a copy under another name.
			names = append(names, secret.Name)
			reached = max(reached, sequence)
		}
	}
	return names, reached, nil
}
