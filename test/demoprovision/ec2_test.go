//go:build lab

package main

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/lab/moto"
	"github.com/muster-hq/muster/test/pages"
	"github.com/muster-hq/muster/test/site"
)

// idle is a script that succeeds if no operation on a machine is left.
const idle = `operations=$(muster machine list --operations -o name); [ -z "$operations" ]`

// ec2Rig is a lab beside moto, whose instances run nothing.
type ec2Rig struct {
	*rig
	cloud *moto.Cloud
}

func newEC2Rig(t *testing.T, nodes int) ec2Rig {
	r := ec2Rig{rig: newRig(t, nodes)}
	listener, err := r.Listen()
	r.must(err)
	r.cloud = moto.New(t, repository, listener)
	r.write("access-key", r.cloud.Keys.AccessKeyID)
	r.write("secret-key", r.cloud.Keys.SecretAccessKey)
	return r
}

// documented returns the code block of a page below docs that contains the given string.
func (r *rig) documented(page, text string) string {
	all := pages.Written(r.t, repository)
	return all[slices.IndexFunc(all, func(b pages.Block) bool {
		return b.Page == "docs/"+page && strings.Contains(b.Text, text)
	})].Text
}

// addHost creates the documented platform and distribution, and the host web1.
func (r ec2Rig) addHost() {
	r.sh(r.documented("integrations/ec2.md", "platform create") + "muster setting set ec2.endpoint " + r.cloud.URL + ` --platform aws
		muster host create web1 --platform aws --distribution cloud` + " --detach")
}

// only waits for one running instance, and returns its id.
func (r ec2Rig) only() string {
	r.t.Helper()
	var all []string
	poll.Until(r.t, "an instance", func() bool {
		all = r.cloud.Instances("running")
		return len(all) > 0
	})

	if len(all) != 1 {
		r.t.Fatalf("the instances are %v", all)
	}

	return all[0]
}

func (r ec2Rig) userData(id string) []byte {
	data, err := base64.StdEncoding.DecodeString(
		moto.Texts(r.cloud.Call("DescribeInstanceAttribute", "InstanceId", id, "Attribute", "userData"), "value")[0])
	r.must(err)
	return data
}

// enroll starts an agent with the token in the user data of web1's instance.
func (r ec2Rig) enroll() {
	r.write("token", string(regexp.MustCompile(`muster-enroll-[^"\s]+`).Find(r.userData(r.only()))))
	_, err := r.site.StartAgent(site.AgentConfig{
		Host:      "web1",
		TokenFile: r.dir + "/token",
		Root:      r.dir + "/root",
		Prefix:    r.Prefix(),
	})

	r.must(err)
	r.until("muster host show web1 -o wide", "READY")
}

func (r ec2Rig) wantNothingLeft(terminated int) {
	r.t.Helper()
	r.until(idle)
	all := moto.Texts(r.cloud.Call("DescribeInstances"), "instanceId")
	if volumes := moto.Texts(r.cloud.Call("DescribeVolumes"), "volumeId"); len(all) != terminated ||
		!slices.Equal(all, r.cloud.Instances("terminated")) || volumes != nil {
		r.t.Errorf("instances: %v, of which %v are terminated; volumes: %v", all, r.cloud.Instances("terminated"), volumes)
	}
}

// metadata serves the user data of one instance at a time, as cloud-init's data source for EC2 reads it.
type metadata struct {
	atomic.Pointer[map[string]string]
}

func (m *metadata) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	_, name, _ := strings.Cut(strings.Trim(req.URL.Path, "/"), "/")
	if text, ok := (*m.Load())[name]; ok {
		fmt.Fprint(w, text)
	} else {
		http.NotFound(w, req)
	}
}

// writeBox writes the disk box.img, whose cloud-init reads the metadata that is returned. source is as
// Image.Repository.
func (r ec2Rig) writeBox(source string) *metadata {
	m := &metadata{}
	listener, err := r.Listen()
	r.must(err)
	r.t.Cleanup(func() { _ = listener.Close() })
	go func() { _ = http.Serve(listener, m) }()
	r.must(hypervisor.Image{
		Repository: source,
		Packages:   checkers(),
		Files: map[string]string{
			"/etc/cloud/ds-identify.cfg": "policy: enabled",
			"/etc/cloud/cloud.cfg.d/99.cfg": "datasource_list: [Ec2]\nnetwork: {config: disabled}\nssh_genkeytypes: []\n" +
				"datasource: {Ec2: {strict_id: false, metadata_urls: ['http://" + listener.Addr().String() + "']}}",
		},
	}.Write(r.t.Context(), r.Pool+"/box.img"))

	return m
}

// boot starts the container "box" on the disk box.img as the only instance.
func (r ec2Rig) boot(m *metadata) {
	id := r.only()
	m.Store(&map[string]string{
		"meta-data":             "instance-id",
		"meta-data/instance-id": id,
		"user-data":             string(r.userData(id)),
	})

	r.write("box.xml", `<domain type='lxc'><name>box</name><memory unit='MiB'>512</memory><os><type>exe</type><init>/sbin/init</init></os><devices>
		<filesystem type='file'><driver type='loop' format='raw'/><source file='`+hypervisor.PoolPath+`/box.img'/><target dir='/'/></filesystem>
		<interface type='network'><source network='default'/></interface><console type='pty'/></devices></domain>`)
	r.until("virsh -c lxc:///system create box.xml") // another container may take its loop device
}

func TestEC2GuestBecomesReadyAfterALostResponseAndSoDoesItsCopy(t *testing.T) {
	t.Parallel()
	r := newEC2Rig(t, 1)
	m := r.writeBox(repository)
	r.addHost()

	t.Run("a host cannot override the endpoint", func(t *testing.T) {
		r := &rig{r.lab, t}
		r.sh("muster setting set ec2.endpoint http://192.0.2.1 --host web1 --detach")
		r.mustFail("muster machine provision web1 --detach", "only the platform")
		r.sh("muster setting delete ec2.endpoint --yes --host web1 --detach")
	})

	t.Run("the zone must exist", func(t *testing.T) {
		r := &rig{r.lab, t}
		r.sh("muster setting set ec2.zone eu-west-1x --host web1 --detach")
		r.mustFail("muster machine provision web1 --detach", "has no zone")
		r.sh("muster setting delete ec2.zone --yes --host web1 --detach")
	})

	launches := 0
	r.cloud.Hide(true)
	r.cloud.Break(func(req moto.Request) bool {
		if req.Action != "RunInstances" || !req.Done {
			return false
		}

		launches++
		return launches == 1
	})

	r.sh("muster machine provision web1 --detach")
	r.until("muster machine show web1 -o json", "ec2.instanceId")
	r.cloud.Hide(false)
	r.cloud.Break(nil)
	if launches != 2 {
		t.Errorf("RunInstances was called %d times", launches)
	}

	r.boot(m)
	r.until("muster host show web1 -o wide", "READY")
	r.until("muster machine console web1", "Linux version")
	r.mustFail("muster machine pause web1 --detach", "does not have the action pause")
	r.sh(r.documented("integrations/ec2.md", "machine image") + "muster machine forget web1 --detach")
	r.sh("muster platform machines aws; muster platform clean aws --yes", "orphan")
	r.wantNothingLeft(1)
	first := r.inContainer("cat /etc/machine-id; sync")

	// The same disk is now the image. Its distribution has no user data at first.
	for _, distribution := range []string{"gold", "cloud"} {
		r.sh(strings.ReplaceAll(`virsh -c lxc:///system destroy box
			muster host create from-NAME --platform aws --distribution NAME
			muster setting set image "$(muster platform images aws -o 'jsonpath=$..id')" --host from-NAME --detach
			muster machine provision from-NAME --detach`, "NAME", distribution))
		r.boot(m)
		r.until("muster host show -o wide from-"+distribution, "READY")
		if id := r.inContainer("cloud-init status --wait >/dev/null || :; cat /etc/machine-id; sync"); id == first {
			t.Errorf("the copy has the machine id %s", id)
		}

		r.sh("muster machine destroy --yes --detach from-" + distribution)
		r.until(idle)
	}

	r.sh("muster host list", "web1")
	if name := r.inContainer("cat /etc/hostname"); name != "from-cloud" {
		t.Errorf("the user data of the distribution was not used: the host name is %q", name)
	}

	r.wantNothingLeft(3)
}

// killLeaders runs a script, and kills the leader at each of the requests to EC2 in turn.
func (r ec2Rig) killLeaders(script string, steps ...moto.Request) {
	r.t.Helper()
	reached := make(chan struct{})
	killed := make(chan struct{})
	var answered atomic.Bool
	rest := steps
	r.cloud.Break(func(req moto.Request) bool {
		if len(rest) == 0 || req != rest[0] {
			return false
		}

		if req.Action == "DryRun" && !answered.Load() {
			return true // the request of the script checks too, and leaves this to the leader
		}

		rest = rest[1:]
		select {
		case reached <- struct{}{}:
			<-killed
		case <-r.t.Context().Done():
		}

		return true
	})

	r.sh(script)
	answered.Store(true)
	for _, step := range steps {
		select {
		case <-reached:
		case <-time.After(timeout):
			r.t.Fatalf("no leader came to %+v", step)
		}

		leader, err := r.site.Leader(r.t.Context())
		if err == nil {
			r.site.Nodes[leader].Kill()
			err = r.site.Nodes[leader].Start()
		}

		killed <- struct{}{}
		r.must(err)
	}
}

func TestEC2KeepsOneMachineWhenTheLeaderIsKilledInEachStep(t *testing.T) {
	t.Parallel()
	r := newEC2Rig(t, 3)
	before := func(action string) moto.Request { return moto.Request{Action: action} }
	after := func(action string) moto.Request { return moto.Request{Action: action, Done: true} }
	r.addHost()
	r.killLeaders("muster machine provision web1 --detach", before("DryRun"), before("RunInstances"),
		after("RunInstances"), after("GetConsoleOutput"))
	r.until("muster machine show web1 -o json", "is to enroll")
	r.enroll()
	r.killLeaders("muster machine stop web1 --detach", after("StopInstances"))
	r.until(idle+"; muster machine show web1", "STOPPED")
	r.killLeaders("muster machine image web1 gold --detach", after("CreateImage"))
	r.until(idle)
	if images := moto.Texts(r.cloud.Call("DescribeImages", "Owner.1", "self"), "imageId"); len(images) != 1 {
		t.Errorf("the images are %v", images)
	}

	r.killLeaders("muster machine destroy web1 --yes --detach", before("TerminateInstances"), after("TerminateInstances"))
	r.wantNothingLeft(1)
}

func TestPublishedClientDoesTheWholeCycleOnEC2(t *testing.T) {
	t.Parallel()
	source := testenv.PublishedClient(t)

	r := newEC2Rig(t, 1)
	r.installPublishedClient(source)
	addPlatform := func(secret string) string {
		return `./comodit platforms add acme -d -t -j '{"name": "aws", "driver": {"className": "com.guardis.cortex.server.driver.AmazonEc2Driver"},
			"settings": [{"key": "ec2.accessKey", "value": "` + r.cloud.Keys.AccessKeyID + `"}, {"key": "ec2.secretKey", "value": "` + secret + `"},
			{"key": "ec2.endpoint", "value": "` + r.cloud.URL + `"}]}'`
	}

	const host = " acme Dev web1"
	r.sh(addPlatform("wrong"), "Could not create", "ec2.secretKey")
	r.sh(addPlatform(r.cloud.Keys.SecretAccessKey), "first-boot.fmt")
	r.sh(`./comodit distributions add acme -j '{"name": "debian", "settings": [{"key": "image", "value": "` +
		moto.Image + `"}]}'
		./comodit hosts add acme Dev -j '{"name": "web1", "platform": "aws", "distribution": "debian",
			"settings": [{"key": "ec2.zone", "value": "eu-west-1a"}, {"key": "ec2.instanceType", "value": "t3.small"}]}'`)
	r.sh("./comodit hosts provision"+host+"; ./comodit hosts show"+host, "PROVISIONING")
	r.enroll()
	r.sh("./comodit hosts show"+host, "READY")
	r.until("./comodit hosts instance properties"+host, "publicDnsName", "publicIp", "ip.eth0", "eu-west-1a")
	r.sh("./comodit hosts instance pause"+host, "does not have the action pause")
	for _, c := range []struct{ verb, state string }{
		{"shutdown", "stopped"},
		{"start", "running"},
		{"poweroff", "stopped"},
	} {
		if out := r.sh("./comodit hosts instance " + c.verb + host); out != "" {
			t.Fatalf("%s: %s", c.verb, out)
		}

		r.until("./comodit hosts instance show"+host, "State: "+strings.ToUpper(c.state))
		if len(r.cloud.Instances(c.state)) != 1 {
			t.Errorf("after %s no instance is %s", c.verb, c.state)
		}
	}

	r.sh("./comodit hosts instance delete" + host)
	r.wantNothingLeft(1)
}
