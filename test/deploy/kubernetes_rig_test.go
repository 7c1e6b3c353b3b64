//go:build lab

package deploy_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/sandbox"
	"github.com/muster-hq/muster/test/site"
)

const (
	kubeNodeIP = "10.200.0.1"
	kubeLimit  = 10 * time.Minute // of each wait and command
)

// kube is a Kubernetes cluster of one machine in a sandbox. Its directory has a copy of deploy/, as the documentation
// expects.
type kube struct {
	t   *testing.T
	box *sandbox.Sandbox
	env []string // NAME=VALUE
}

// kubeStart starts Kubernetes with Muster's image, under the name that the documentation uses. If MUSTER_TEST_RELEASE
// is a version, image and chart are those that make release has written.
func kubeStart(t *testing.T) *kube {
	path := strings.Join([]string{testenv.Programs(t), testenv.Conda(t, "helm"),
		testenv.Conda(t, "kubernetes"), os.Getenv("PATH")}, ":")
	repository, err := filepath.Abs(chartRepository)
	if err != nil {
		t.Fatal(err)
	}

	kubeKeepKernel(t)
	version := os.Getenv("MUSTER_TEST_RELEASE")
	image := ""
	chart := ""
	if version == "" {
		version = "dev"
		image = sandbox.Image(t, repository, "dev")
	} else {
		image = fmt.Sprintf("%s/dist/muster-image_%s_%s.tar", repository, version, runtime.GOARCH)
		chart = fmt.Sprintf("rm -r deploy/helm/muster; tar -xzf %s/dist/muster-%s.tgz -C deploy/helm; ", repository, version)
	}

	k := &kube{t: t, box: sandbox.New(t)}
	k.env = []string{
		"PATH=" + path, "HOME=" + k.box.Dir, "KUBECONFIG=" + k.box.Dir + "/kubeconfig", "NODE_IP=" + kubeNodeIP,
	}
	script := filepath.Join(repository, "test/deploy/testdata/kubernetes.sh")
	k.sh("cp -r " + repository + "/deploy .; " + chart + script + " setup")
	for _, part := range []string{"etcd", "apiserver", "containerd"} {
		k.start(part, "exec "+script+" "+part)
	}

	k.until("ctr version")
	k.sh(script + " pause; ctr -n k8s.io images import " + image)
	k.sh("ctr -n k8s.io images tag docker.io/library/muster:" + version + " registry.example.org/muster:" + version)
	k.until("kubectl get --raw /readyz")
	for _, part := range []string{"controllers", "scheduler", "kubelet", "proxy", "coredns"} {
		k.start(part, "exec "+script+" "+part)
	}

	k.sh(script + " volumes")
	t.Cleanup(k.logFailure)
	t.Cleanup(k.checkPanics)
	k.until("kubectl wait --for=condition=Ready node/node")
	return k
}

// kubeKeepKernel fails the test if it changes the settings of the machine that a kubelet wants to change.
func kubeKeepKernel(t *testing.T) {
	for _, name := range []string{
		"kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys", "vm/overcommit_memory",
		"vm/panic_on_oom", "net/ipv4/ip_forward",
	} {
		before, _ := os.ReadFile("/proc/sys/" + name) // some kernels lack one
		t.Cleanup(func() {
			if after, _ := os.ReadFile("/proc/sys/" + name); !bytes.Equal(before, after) {
				t.Errorf("the machine's %s has changed from %q to %q", name, before, after)
			}
		})
	}
}

func (k *kube) argv(script string) []string {
	return append(append([]string{"env", "-i"}, k.env...), "bash", "-e", "-o", "pipefail", "-c", script)
}

// try runs a script and returns its standard output. The error has all its output.
func (k *kube) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), kubeLimit) // also used after the test's context has ended
	defer cancel()

	argv := k.argv(script)
	cmd := k.box.Command(ctx, argv[0], argv[1:]...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}

	return strings.TrimSpace(string(out)), nil
}

func (k *kube) sh(script string) string {
	k.t.Helper()
	out, err := k.try(script)
	if err != nil {
		k.t.Fatal(err)
	}

	return out
}

func (k *kube) start(name, script string) { k.box.Start(k.t, name, k.argv(script)...) }

// wait waits until check returns nil.
func (k *kube) wait(what string, check func() error) {
	k.t.Helper()
	if err := poll.Wait(k.t.Context(), what, kubeLimit,
		func(context.Context) (bool, error) { return true, check() }); err != nil {
		k.t.Fatal(err)
	}
}

// until repeats a script until it succeeds.
func (k *kube) until(script string) {
	k.t.Helper()
	k.wait("a command to succeed", func() error {
		_, err := k.try(script)
		return err
	})
}

// documented runs the documentation's code block that contains the given string.
func (k *kube) documented(text string) string {
	k.t.Helper()
	return k.sh(chartBlock(k.t, text))
}

func (k *kube) serviceIP(name string) string {
	return k.sh("kubectl -n muster get service " + name + " -o jsonpath={.spec.clusterIP}")
}

// pods returns a field of all pods.
func (k *kube) pods(field string) []string {
	return strings.Fields(k.sh("kubectl -n muster get pods -o 'jsonpath={.items[*]." + field + "}'"))
}

// checkPanics reads the logs of the pods that still exist.
func (k *kube) checkPanics() {
	log, _ := k.try(`for pod in $(kubectl -n muster get pods -o name); do kubectl -n muster logs $pod || true; done`)
	site.CheckPanics(k.t, log)
}

func (k *kube) logFailure() {
	if k.t.Failed() {
		out, err := k.try(`exec 2>&1; set +e; kubectl -n muster get pods,pvc -o wide; kubectl -n muster get events --sort-by .lastTimestamp | tail -n 30
			for pod in $(kubectl -n muster get pods -o name); do echo "== $pod"; kubectl -n muster logs $pod | grep -v '"msg":"request"' | tail -n 40; done; true`)
		k.t.Log(out, err)
	}
}
