package api_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const installed = inAcme + "/environments/Dev/hosts/vm"

// installation is a site with the host vm, which is being installed from the distribution linux.
type installation struct {
	*site
	instance *model.MachineRow
	link     string // path of the addresses for its installer
}

// newInstallation gives the distribution settings, and the file ks with a template.
func newInstallation(t *testing.T, settings, template string) *installation {
	s := &installation{site: newSite(t, withMachines).seed()}
	s.play([]exchange{
		{"POST", inAcme + "/settings/", `{"key": "pw", "value": "s3cret", "schema": {"secret": true}}`, 201, ""},
		{"POST", inAcme + "/platforms/?default=true", `{"name": "vms", "driver": {"className": "sim"}}`,
			201, `"name":"machine.fmt"`},
		{"POST", inAcme + "/distributions/",
			`{"name": "linux", "files": [{"name": "ks"}], "settings": [` + settings + `]}`, 201, ""},
		{"POST", inAcme + "/applications/",
			`{"name": "db", "packages": [{"name": "pg"}], "services": [{"name": "pgd"}, {"name": "off", "enabled": false}]}`,
			201, ""},
		{"POST", inAcme + "/environments/Dev/hosts/",
			`{"name": "vm", "platform": "vms", "distribution": "linux", "applications": ["db"]}`, 201, ""},
	})

	op := client.Op{
		Name:   "files.content.set",
		Level:  "distribution",
		Params: map[string]string{"org": "acme", "dist": "linux", "file": "ks"},
	}

	if err := s.admin.Upload(t.Context(), op, "ks", []byte(template)); err != nil {
		t.Fatal(err)
	}

	s.play([]exchange{{"POST", installed + "/instance/", "{}", 201, ""}})
	var host model.Host
	if err := json.Unmarshal([]byte(s.raw("GET", installed, "").body), &host); err != nil {
		t.Fatal(err)
	}

	s.instance, _ = state.Get[model.MachineRow](s.db.Local(), host.UUID)
	link, err := machines.BootLink(s.db.Local(), s.instance)
	if err != nil {
		t.Fatal(err)
	}

	s.link = "/boot/" + link
	return s
}

// installer sends a request without credentials.
func (s *installation) installer(method, path, body string, status int, want string) {
	s.t.Helper()
	if a := s.raw(method, s.link+path, body, "Authorization", ""); a.status != status || !strings.Contains(a.body, want) {
		s.t.Errorf("%s %s: %d %s, expected %d %s", method, path, a.status, a.body, status, want)
	}
}

func (s *installation) timelineHas(want ...string) {
	s.t.Helper()
	row, _ := state.Get[model.MachineTimeline](s.db.Local(), s.instance.HostID)
	for _, w := range want {
		if got := string(model.ToJSON(row)); !strings.Contains(got, w) {
			s.t.Errorf("expected %s in %s", w, got)
		}
	}
}

func TestMachineTemplatesGetTheVariablesOfExports(t *testing.T) {
	t.Parallel()
	s := newInstallation(t, `{"key": "cmdline", "value": "ks=${_urls[\"ks\"]}"}, {"key": "vmlinuz_path", "value": "/${vm_arch}/vmlinuz"},
		{"key": "hash", "value": "${x", "schema": {"secret": true}}`,
		`${kernelParams} ${_distribution.kernel} ${_host.uuid} ${_applications.packages?join(",")} ${_applications.services?join(",")} `+
			`${_org.secret_key} ${_config.comodit_host} ${_setup_url} ${hash} ${prompt}`)
	s.play([]exchange{
		{"POST", installed + "/platform/settings/", `{"key": "vm_arch", "value": "i686"}`, 201, ""},
		{"POST", installed + "/settings/", `{"key": "prompt", "value": "${PWD}"}`, 201, ""},
		{"POST", installed + "/settings/", `{"key": "kernel", "value": "of an application"}`, 201, ""},
		{"GET", installed + "/platform/files/machine.fmt", "", 200, "vm in a"},
		{"POST", installed + "/_preview", `{"template": "${_mode} ${_distribution.vmlinuzPath} ${_agent.token}"}`,
			200, "create /i686/vmlinuz ********"},
		{"GET", installed + "/distribution/files/ks", "", 200, "ks=http://node/api/boot/********/files/ks /i686/"},
	})

	s.installer("GET", "/files/ks", "", 200,
		"ks=http://node/api"+s.link+"/files/ks /i686/vmlinuz "+s.instance.HostID+
			" pg pgd unused node http://node/agent/install.sh ${x ${PWD}")
	s.play([]exchange{{
		"POST", installed + "/distribution/settings/", `{"key": "kernel_params", "value": "of ${_host.name}"}`, 201, "",
	}})
	s.installer("GET", "/files/ks", "", 200, "of vm /i686")
}

func TestInstallerAddressesWorkUntilEnrollment(t *testing.T) {
	t.Parallel()
	s := newInstallation(t, "", "rootpw ${pw}")
	s.installer("GET", "/files/ks", "", 200, "rootpw s3cret")
	s.installer("GET", "/files/ks", "", 200, "rootpw s3cret")
	s.installer("GET", "/files/machine.fmt", "", 404, "")
	s.installer("GET", "/token", "", 200, "muster-enroll-1.")
	s.installer("GET", "0/token", "", 404, "invalid")
	s.installer("POST", "/report/started", "", 200, "")
	s.installer("POST", "/report/bored", "", 400, "started, step, question, done or failed")
	s.timelineHas("downloaded ks", `"attempt":2`, "could not download machine.fmt", "downloaded the token", "started")
	_, secret, _ := strings.Cut(s.link, ".")
	if strings.Contains(s.log.String()+s.raw("GET", inAcme+"/audit/_export", "").body, secret) {
		t.Error("the address was logged")
	}

	s.update(func(tx *state.Tx) error {
		i, _ := state.Edit[model.MachineRow](tx, s.instance.HostID)
		i.Provisioning = false
		return state.Put(tx, i)
	})

	s.installer("GET", "/files/ks", "", 404, "invalid")
	s.play([]exchange{
		{"DELETE", installed + "/instance/", "", 204, ""},
		{"POST", installed + "/instance/", "{}", 201, ""},
	})

	s.installer("GET", "/token", "", 404, "invalid")
}

func TestFailedInstallerLeavesItsLogWithoutSecrets(t *testing.T) {
	t.Parallel()
	s := newInstallation(t, "", "")
	s.installer("POST", "/report/failed", strings.Repeat("x", 1<<20+1), 413, "")
	s.installer("POST", "/report/failed",
		strings.Repeat("noise\n", 20000)+"\x1b[31ms3cret\xff /api"+s.link+"/token: no disk\n", 200, "")
	w, _ := state.Get[model.MachineWork](s.db.Local(), s.instance.ID)
	if !w.Failed || !strings.HasSuffix(w.Console, "noise\n********? /api/boot/********/token: no disk\n") {
		t.Errorf("failed: %v, log: %q", w.Failed, w.Console[max(0, len(w.Console)-200):])
	}

	s.play([]exchange{{"GET", installed, "", 200, `"ERROR"`}})
}

func TestInstallerReportsStepsAndQuestionsWithoutSecrets(t *testing.T) {
	t.Parallel()
	s := newInstallation(t, "", "")
	s.installer("POST", "/report/step", "\nlog", 400, "must name the step")
	s.installer("POST", "/report/question", strings.Repeat("x", 1025), 400, "at most 1024 bytes")
	s.installer("POST", "/report/step", "partman", 200, "")
	s.installer("POST", "/report/question",
		"Use \x1b[31ms3cret?\n"+strings.Repeat("noise\n", 20000)+"s3cret is wrong\n", 200, "")
	s.play([]exchange{{
		"GET", installed + "/instance/", "", 200, `"waiting":"the installer waits at a question: Use ********?"`,
	}})
	if w, _ := state.Get[model.MachineWork](s.db.Local(),
		s.instance.ID); !strings.HasSuffix(w.Console, "noise\n******** is wrong\n") {
		t.Errorf("the log ends with %q", w.Console[max(0, len(w.Console)-200):])
	}

	s.installer("POST", "/report/step", "s3cret", 200, "")
	s.timelineHas("is at step partman", "question: Use ********?", "is at step ********")
	if a := s.raw("GET", installed+"/instance/", ""); strings.Contains(a.body, "question") {
		t.Errorf("the question stays after the next step: %s", a.body)
	}
}

func TestErrorsOfMachineTemplatesRevealNoSecret(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ settings, template, want string }{
		{"", `<#if pw?starts_with("s")><#stop "s"></#if>`, "the reason is hidden"},
		{"", `<#if _agent.token?starts_with("m")><#stop "m"></#if>`, "the reason is hidden"},
		{"", `${pw} ${typo}`, "typo is missing"},
		{`{"key": "cmdline", "value": "${pw}"}`, "", "except secret ones"},
		{`{"key": "cmdline", "value": "${_distribution.pw}"}`, "", "except secret ones"},
	} {
		newInstallation(t, c.settings, c.template).installer("GET", "/files/ks", "", 400, c.want)
	}
}

func TestOneTimeLinkGivesTheTokenOnlyToThoseWhoSeeAllSecrets(t *testing.T) {
	t.Parallel()
	for _, template := range []string{
		"${_agent.token_url}", "${cmdline}", "${_distribution.kernel_params}", `${.vars["_report" + "_url"]}`,
	} {
		s := newInstallation(t, `{"key": "cmdline", "value": "${_urls.ks}"}`, template)
		op := client.Op{
			Name:   "host.distribution.files.link.show",
			Params: map[string]string{"org": "acme", "env": "Dev", "host": "vm", "file": "ks"},
		}

		dora := s.user("dora", "users", "acme/Dev")
		s.join("dora", "readonly", "acme")
		if err := dora.Call(t.Context(), op, nil); model.CodeOf(err) != model.Forbidden {
			t.Errorf("%s: a user of one environment got %v", template, err)
		}

		var link struct{ URL string }
		s.call(s.admin, op, &link)
		if a := s.raw("GET", strings.TrimPrefix(link.URL, s.url), ""); !strings.Contains(a.body, s.link) ||
			strings.Contains(a.body, lookup.MaskText) {
			t.Errorf("%s: %d %s", template, a.status, a.body)
		}
	}
}

func TestEveryFlavorAddsAnAnswerFileThatRenders(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed()
	const hosts = inAcme + "/environments/Dev/hosts/"
	for _, f := range model.Flavors() {
		parameter := "root_ssh_keys"
		address := "http://node/agent/install.sh"
		if f.Name == "windows" {
			parameter = "administrator_password"
			address = "/report/"
		}

		s.play([]exchange{
			{"POST", inAcme + "/distributions/?flavor=" + f.Name,
				`{"name": "` + f.Name + `", "settings": [{"key": "kickstartName", "value": "mine"}]}`, 201, parameter},
			{"POST", hosts, `{"name": "` + f.Name + `", "distribution": "` + f.Name + `"}`, 201, ""},
			{"GET", hosts + f.Name + "/distribution/files/mine", "", 200, address},
			{"POST", hosts + f.Name + "/distribution/settings/", `{"key": "provision.agent", "value": "none"}`, 201, ""},
		})

		if a := s.raw("GET", hosts+f.Name+"/distribution/files/mine", ""); !strings.Contains(a.body, "done") ||
			strings.Contains(a.body, "/agent/install.sh") {
			t.Errorf("%s without an agent: %s", f.Name, a.body)
		}
	}

	s.play([]exchange{
		{"POST", hosts + "debian/distribution/settings/",
			`{"key": "root_password_hash", "value": "plaintext"}`, 400, "root_password_hash"},
		{"POST", inAcme + "/distributions/?flavor=debian&default=false", `{"name": "bare"}`, 201, `"files":[]`},
	})
}

func TestAnswerFilesHaveAValidHostname(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed()
	const hosts = inAcme + "/environments/Dev/hosts/"
	for _, f := range model.Flavors() {
		if f.Name == "windows" { // cloudbase-init takes the name from the platform's metadata
			continue
		}

		s.play([]exchange{
			{"POST", inAcme + "/distributions/?flavor=" + f.Name,
				`{"name": "` + f.Name + `", "settings": [{"key": "kickstartName", "value": "mine"}]}`, 201, ""},
			{"POST", hosts, `{"name": "Web__1_` + f.Name + `", "distribution": "` + f.Name + `"}`, 201, ""},
			{"GET", hosts + "Web__1_" + f.Name + "/distribution/files/mine", "", 200, "web-1-" + f.Name},
		})
	}
}

func TestTimelineNamesTheLinesThatInstallTheOldAgent(t *testing.T) {
	t.Parallel()
	newInstallation(t, "",
		"%packages\ncomodit-agent\n%post\n/usr/bin/comodit-agent --uri ${_setup_url}").timelineHas("lines 2, 4 as")
}

func TestUserOfOneEnvironmentCreatesNoDistributionFromAnImage(t *testing.T) {
	t.Parallel()
	dora := newInstallation(t, "", "").user("dora", "users", "acme/Dev")
	op := client.Op{
		Name:   "host.instance.create_image",
		Params: map[string]string{"org": "acme", "env": "Dev", "host": "vm"},
	}

	for creates, want := range map[bool]model.Code{true: model.Forbidden, false: model.Conflict} {
		op.Body = map[string]bool{"createDistribution": creates}
		if err := dora.Call(t.Context(), op, nil); model.CodeOf(err) != want {
			t.Errorf("with createDistribution %v: %v", creates, err)
		}
	}
}

// The files of drivers contain the id of the machine, which is new in each dry run.
func TestPlanOfAMachineBindsForEveryFlavor(t *testing.T) {
	t.Parallel()
	w := &waveSite{site: newSite(t, withMachines).seed()}
	const hosts = inAcme + "/environments/Dev/hosts/"
	w.play([]exchange{{
		"POST", inAcme + "/platforms/",
		`{"name": "vms", "driver": {"className": "sim"}, "files": [{"name": "domain"}]}`, 201, "",
	}})

	op := client.Op{
		Name:   "files.content.set",
		Level:  "platform",
		Params: map[string]string{"org": "acme", "plat": "vms", "file": "domain"},
	}

	if err := w.admin.Upload(t.Context(), op, "domain",
		[]byte("${_machine_id} ${_libvirt_uuid} ${_path} ${vm_memory}")); err != nil {
		t.Fatal(err)
	}

	for _, f := range model.Flavors() {
		w.play([]exchange{
			{"POST", inAcme + "/distributions/?flavor=" + f.Name,
				`{"name": "` + f.Name + `", "settings": [{"key": "image", "value": "base.qcow2"}]}`, 201, ""},
			{"POST", hosts, `{"name": "` + f.Name + `", "platform": "vms", "distribution": "` + f.Name + `"}`, 201, ""},
		})

		machine := hosts + f.Name + "/instance/?"
		reviewed := w.plan("POST", machine, "{}").ID
		w.play([]exchange{{"POST", hosts + f.Name + "/platform/settings/", `{"key": "vm_memory", "value": "4096"}`, 201, ""}})
		w.refused("POST", machine+"plan="+reviewed, "{}", "plan again")
		w.play([]exchange{{"POST", machine + "plan=" + w.plan("POST", machine, "{}").ID, "{}", 201, ""}})
	}
}
