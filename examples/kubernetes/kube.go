// This file is the client for the API server of a cluster.

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// poolLabel is on the Node of each worker; see scripts/worker.sh.
const poolLabel = "kaas.example/pool"

type api struct {
	access access
	core   coreclient.CoreV1Interface
}

// withAPI calls f with a client that lasts for this call, so that the service keeps nothing for a cluster.
func (s *Service) withAPI(c clusters.Cluster, f func(*api) error) error {
	a, err := openData(s.Sealer, c.RunID, c.Spec.Data)
	if err != nil {
		return err
	}
	user, err := a.user("kaas", "system:masters", time.Hour) // a customer cannot take the rights of this group away
	if err != nil {
		return err
	}
	kubeconfig, err := a.kubeconfig(user)
	if err != nil {
		return err
	}
	config, err := clientcmd.RESTConfigFromKubeConfig(kubeconfig)
	if err != nil {
		return err
	}
	config.QPS = -1 // the requests of a call follow each other
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return err
	}
	transport := &http.Transport{TLSClientConfig: tlsConfig} // client-go would cache one for each certificate
	defer transport.CloseIdleConnections()
	core, err := coreclient.NewForConfigAndClient(config, &http.Client{Transport: transport, Timeout: 30 * time.Second})
	if err != nil {
		return err
	}
	return f(&api{a, core})
}

type node struct{ isReady, isCordoned bool }

// nodes returns the Nodes of the pools by their names.
func (a *api) nodes(ctx context.Context) (map[string]node, error) {
	list, err := a.core.Nodes().List(ctx, metav1.ListOptions{LabelSelector: poolLabel})
	if err != nil {
		return nil, err
	}
	nodes := make(map[string]node)
	for _, n := range list.Items {
		nodes[n.Name] = node{isReady: isReady(&n), isCordoned: n.Spec.Unschedulable}
	}
	return nodes, nil
}

func isReady(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

func (a *api) deleteNode(ctx context.Context, name string) error {
	return unlessGone(a.core.Nodes().Delete(ctx, name, metav1.DeleteOptions{}))
}

func unlessGone(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// drain cordons a Node and asks for the eviction of its pods. It returns ErrStillWorking until they are gone. It does not wait
// for the pods of a Node that is not ready, because no kubelet would end them, and no budget counts them as healthy.
func (a *api) drain(ctx context.Context, name string) error {
	n, err := a.core.Nodes().Patch(ctx, name, types.MergePatchType, []byte(`{"spec": {"unschedulable": true}}`), metav1.PatchOptions{})
	if err != nil || !isReady(n) {
		return unlessGone(err)
	}
	list, err := a.core.Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + name})
	if err != nil {
		return err
	}
	pods := slices.DeleteFunc(list.Items, endsWithItsNode)
	if len(pods) == 0 {
		return nil
	}
	why := fmt.Sprintf("%d pods are ending", len(pods))
	for _, pod := range pods {
		if pod.DeletionTimestamp != nil {
			continue
		}
		if err := a.evict(ctx, &pod); unlessGone(err) != nil { // one refusal must not keep the other pods
			why = fmt.Sprintf("pod %s/%s is not evicted: %v", pod.Namespace, pod.Name, err)
		}
	}
	return fmt.Errorf("%w: %s", provisioning.ErrStillWorking, why)
}

// evict asks once. client-go would otherwise wait out a budget that is being recounted, and repeat the request ten times.
func (a *api) evict(ctx context.Context, pod *corev1.Pod) error {
	eviction := &policyv1.Eviction{Name: pod.Name, Namespace: pod.Namespace, DeleteOptions: metav1.NewPreconditionDeleteOptions(string(pod.UID))}
	return a.core.RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("eviction").
		MaxRetries(0).Body(eviction).Do(ctx).Error()
}

// endsWithItsNode reports whether a pod has finished, or belongs to its Node and so cannot move.
func endsWithItsNode(pod corev1.Pod) bool {
	owner := metav1.GetControllerOf(&pod)
	isBound := owner != nil && (owner.Kind == "DaemonSet" || owner.Kind == "Node")
	return isBound || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// bootstrapKubeconfig returns a kubeconfig with a new bootstrap token. The controller manager deletes that when it has expired.
func (a *api) bootstrapKubeconfig(ctx context.Context, node string, life time.Duration) ([]byte, error) {
	random := strings.ToLower(rand.Text())
	id, secret := random[:6], random[6:22]
	_, err := a.core.Secrets(metav1.NamespaceSystem).Create(ctx, &corev1.Secret{
		Name: "bootstrap-token-" + id,
		Type: corev1.SecretTypeBootstrapToken,
		StringData: map[string]string{
			"token-id": id, "token-secret": secret, "description": "for " + node,
			"expiration": time.Now().Add(life).UTC().Format(time.RFC3339), "usage-bootstrap-authentication": "true",
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	return a.access.kubeconfig(&clientcmdapi.AuthInfo{Token: id + "." + secret})
}
