//go:build lab

package deploy_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

const (
	chartRepository = "../.."
	chartDir        = chartRepository + "/deploy/helm/muster"
	chartRequired   = "existingSecret=keys,settings.public-url=https://muster.example.org/api,settings.public-bus-url=amqps://bus.example.org:5671"
	chartPod        = "StatefulSet/muster spec template spec "
	chartContainer  = chartPod + "containers 0 "
)

func chartHelm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), filepath.Join(testenv.Conda(t, "helm"), "helm"), args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+filepath.Join(t.TempDir(), "none"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// chartObjects are rendered objects, by KIND/NAME.
type chartObjects map[string]any

// chartRender lints and renders the chart with the required values and more arguments.
func chartRender(t *testing.T, more ...string) chartObjects {
	t.Helper()
	args := append([]string{chartDir, "-n", "ops", "--set", chartRequired}, more...)
	if out, err := chartHelm(t, append([]string{"lint", "--strict"}, args...)...); err != nil {
		t.Fatalf("helm lint: %v\n%s", err, out)
	}

	out, err := chartHelm(t, append([]string{"template", "muster"}, args...)...)
	if err != nil {
		t.Fatalf("helm template: %v\n%s", err, out)
	}

	all := chartObjects{}
	for decoder := yaml.NewDecoder(strings.NewReader(out)); ; {
		var object map[string]any
		if err := decoder.Decode(&object); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}

		all[chartObjects(object).get("kind")+"/"+chartObjects(object).get("metadata name")] = object
	}
}

// get returns the value at a path of keys and indexes, separated by spaces, or "" if there is none.
func (o chartObjects) get(path string) string {
	var value any = map[string]any(o)
	for key := range strings.FieldsSeq(path) {
		object, _ := value.(map[string]any)
		list, _ := value.([]any)
		if i, err := strconv.Atoi(key); err == nil && i < len(list) {
			value = list[i]
		} else if value = object[key]; value == nil {
			return ""
		}
	}

	return fmt.Sprint(value)
}

func (o chartObjects) expect(t *testing.T, values map[string]string) {
	t.Helper()
	for path, want := range values {
		if got := o.get(path); got != want {
			t.Errorf("%s is %q, want %q", path, got, want)
		}
	}
}

// chartBlock returns the documentation's code block that contains the given string.
func chartBlock(t *testing.T, text string) string {
	t.Helper()
	for _, b := range pages.Written(t, chartRepository) {
		if strings.HasSuffix(b.Page, "integrations/kubernetes.md") && strings.Contains(b.Text, text) {
			return b.Text
		}
	}

	t.Fatalf("the documentation has no commands with %q", text)
	return ""
}

func TestChartKeepsMajorityAndPrivatePorts(t *testing.T) {
	t.Parallel()
	three := chartRender(t)
	three.expect(t, map[string]string{
		"StatefulSet/muster spec podManagementPolicy":        "Parallel",
		"StatefulSet/muster spec serviceName":                "muster-nodes",
		"Service/muster-nodes spec clusterIP":                "None",
		"Service/muster-nodes spec publishNotReadyAddresses": "true",
		"Service/muster-api spec publishNotReadyAddresses":   "",
		"Service/muster-api spec ports":                      "[map[name:api port:8000 targetPort:api]]",
		"Service/muster-bus spec ports":                      "[map[name:bus port:5671 targetPort:bus]]",
		"Service/muster-auth":                                "",
		"PodDisruptionBudget/muster spec maxUnavailable":     "1",
		chartPod + "securityContext fsGroupChangePolicy":     "OnRootMismatch",
		chartPod + "securityContext runAsNonRoot":            "true",
		chartPod + "securityContext seccompProfile type":     "RuntimeDefault",
		chartPod + "topologySpreadConstraints 0 topologyKey": "topology.kubernetes.io/zone",
		chartPod + "volumes 0 secret secretName":             "keys",
		chartContainer +
			"args 3": "--advertise=$(POD_NAME).muster-nodes.ops.svc.cluster.local",
		chartContainer + "readinessProbe httpGet path":              "/readyz?voter",
		chartContainer + "resources limits memory":                  "2Gi",
		chartContainer + "securityContext allowPrivilegeEscalation": "false",
		chartContainer + "securityContext capabilities drop":        "[ALL]",
	})

	const template = "StatefulSet/muster spec template"
	if five := chartRender(t, "--set", "replicas=5"); five.get(template) != three.get(template) ||
		five.get("StatefulSet/muster spec replicas") != "5" {
		t.Error("scaling must change the number of pods, and restart none")
	}

	if chartRender(t, "--set", "settings.log-level=debug").get(template) == three.get(template) {
		t.Error("a changed setting restarts no pod")
	}
}

func TestChartRendersOptionalParts(t *testing.T) {
	t.Parallel()
	chartRender(t, "--set",
		"settings.bus=amqp://orchestrator@rabbit:5672/,services.auth.type=NodePort,services.auth.nodePort=30003",
		"--set", "ingress.enabled=true,ingress.tlsSecret=tls,serviceMonitor.enabled=true,serviceMonitor.labels.release=prom",
		"--set", "image.tag=1.2.0,storage.className=fast,nodeSelector.disk=ssd,podAnnotations.team=ops,extraEnv[0].name=TZ",
		"--set", "extraVolumes[0].name=ca,extraVolumeMounts[0].mountPath=/ca",
	).expect(t, map[string]string{
		"Service/muster-bus":                                                   "",
		"Service/muster-auth spec type":                                        "NodePort",
		"Service/muster-auth spec ports":                                       "[map[name:auth nodePort:30003 port:8003 targetPort:admin]]",
		"Ingress/muster spec tls":                                              "[map[hosts:[muster.example.org] secretName:tls]]",
		"Ingress/muster spec rules 0 http paths 0 backend service name":        "muster-api",
		"ServiceMonitor/muster metadata labels release":                        "prom",
		"StatefulSet/muster spec volumeClaimTemplates 0 spec storageClassName": "fast",
		"StatefulSet/muster spec template metadata annotations team":           "ops",
		chartPod + "nodeSelector disk":                                         "ssd",
		chartPod + "volumes 2 name":                                            "ca",
		chartContainer + "volumeMounts 3 mountPath":                            "/ca",
		chartContainer + "env 3 name":                                          "TZ",
		chartContainer + "image":                                               "ghcr.io/muster-hq/muster:1.2.0",
	})
}

func TestChartRefusesWrongValues(t *testing.T) {
	t.Parallel()
	for set, want := range map[string]string{
		"existingSecret=":              "set existingSecret",
		"settings.public-url=":         "set settings.public-url",
		"settings.public-bus-url=null": "set settings.public-bus-url",
		"settings.public-url=muster":   "public-url",
		"settings.join=n1:8001":        "remove settings.join",
		"settings.cors-origins={a,b}":  "cors-origins",
		"resources.limits.memory=null": "memory",
		"settings.bus=amqp://u:pw@mq/": "has a password",
		"replicas=2":                   "replicas",
		"replicaCount=5":               "replicaCount",
	} {
		if out, err := chartHelm(t, "template", chartDir, "--set", chartRequired, "--set", set); err == nil ||
			!strings.Contains(out, want) {
			t.Errorf("--set %s: %v, want an error with %q\n%.500s", set, err, want, out)
		}
	}
}

// The node gets the values of the documentation, and runs in a network of its own, since the chart's ports are fixed.
func TestServerAcceptsSettingsOfChart(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		guest.Skip(t, "a network namespace needs root")
	}

	dir := t.TempDir()
	args := []string{"--set", "settings.open-registration=true", "--set-json", "settings.change-most=2000000"}
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		return filepath.Join(dir, name)
	}

	for i, start := range []string{">values.yaml", ">>values.yaml", ">backups.yaml", ">rabbitmq.yaml"} {
		_, values, _ := strings.Cut(chartBlock(t, "cat "+start), "<<'END'\n")
		values, _, _ = strings.Cut(values, "\nEND")
		args = append(args, "-f", write(strconv.Itoa(i), values))
	}

	objects := chartRender(t, args...)
	for _, name := range []string{"join-secret", "admin-password", "bus-password"} {
		write(name, "only-for-this-test-0123456789")
	}

	write("s3", "aws_access_key_id = id\naws_secret_access_key = only-for-this-test\n")
	local := strings.NewReplacer("/etc/muster/secrets", dir, "/var/lib/muster", dir+"/data", "$(POD_NAME)", "muster-0")
	argv := []string{"unshare", "-n", filepath.Join(testenv.Programs(t), "muster")}
	argv = append(argv, strings.Fields(local.Replace(strings.Trim(objects.get(chartContainer+"args"), "[]")))...)
	node := site.NewProcess("muster-0", filepath.Join(dir, "log"), argv...)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}

	defer node.Kill()
	poll.Until(t, "the node to look for the other pods", func() bool {
		if !node.Running() {
			t.Fatalf("the node has ended:\n%s", node.Tail())
		}

		return strings.Contains(node.Tail(), "muster-2.muster-nodes.ops.svc.cluster.local:8001 does not answer")
	})
}
