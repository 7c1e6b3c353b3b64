package plan

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Boot holds the values for templates of platforms and distributions that do not come from the state. If Link or Token
// is empty, a mask is rendered in its place.
type Boot struct {
	Node  string            // URL at which machines reach a node, without /api
	Bus   []string          // URLs of the bus
	Link  string            // secret part of the addresses of the machine's job
	Token string            // enrollment token of the machine
	Vars  map[string]any    // the driver's variables; they replace others, but _distribution is merged
	Files map[string][]byte // the driver's templates, for files that the platform lacks

	machineID string // replaces the id of the machine, which differs between two dry runs
}

// URL returns the address of an endpoint, such as "report", of the machine's provisioning job.
func (b Boot) URL(path string) string {
	return b.Node + "/api/boot/" + cmp.Or(b.Link, lookup.MaskText) + "/" + path
}

// FileURL returns the address of a rendered file of the distribution.
func (b Boot) FileURL(name string) string { return b.URL("files/" + url.PathEscape(name)) }

const (
	distributionVariable = "_distribution"
	maxRenderedSetting   = 64 << 10
)

// variables maps the names of template variables to their JSON values.
type variables = map[string]json.RawMessage

// textOf returns a value if it is a string, else "".
func textOf(value json.RawMessage) (text string) {
	_ = json.Unmarshal(value, &text)
	return text
}

// SoftwareOf returns the sorted names of the packages that a host's applications install and of the services that they
// do not stop or disable. Templates of installers receive them as _applications.
func SoftwareOf(latest state.Reader, host *model.HostRow) (packages, services []string) {
	r := revision.ViewOf(latest, host.ID)

	// The lists are not nil, so that templates receive [] instead of null.
	packages = []string{}
	services = []string{}
	for _, installed := range lookup.Installations(r, host.OrgID, host.ID) {
		app, ok := ApplicationOn(r, installed)
		if !ok {
			continue
		}

		for _, pkg := range app.Document.Packages {
			// Packages with alternative names or installation options are left to the agent.
			if !pkg.Absent() && len(pkg.Names) == 0 && pkg.Recommends == nil && pkg.Repository == "" {
				packages = append(packages, pkg.Name)
			}
		}

		for _, service := range app.Document.Services {
			if effective := ServiceOn(installed, &service); mayRun(effective) &&
				(effective.Enabled == nil || *effective.Enabled) {
				services = append(services, service.Name)
			}
		}
	}

	slices.Sort(packages)
	slices.Sort(services)
	return slices.Compact(packages), slices.Compact(services)
}

// machineData has the variables of the templates of a host's platform and distribution.
type machineData struct {
	r    state.Reader
	host *model.HostRow
	boot Boot

	platform, distribution level
}

// level has the settings of a platform context or distribution context. Its renderer is nil if the host has no such
// context.
type level struct {
	*Renderer
	vars variables
}

// newMachineData resolves the settings of a host's platform and distribution, and renders the distribution's settings
// that are templates. It returns an Invalid error if one cannot be rendered, or if the links exceed their limit.
// Drivers and built-in variables read settings without a template, and would take a refused link for an unset key.
func newMachineData(latest state.Reader, host *model.HostRow, see resolve.See, boot Boot) (*machineData, error) {
	r := revision.ViewOf(latest, host.ID)
	m := &machineData{r: r, host: host, boot: boot, distribution: level{vars: variables{}}}
	if c, _, err := lookup.PlatformOf(r, host.OrgID, host.ID); err == nil {
		m.platform.Renderer, m.platform.vars = resolveVariables(r, lookup.OwnerOf(c), see)
		if err := m.platform.linkErr; err != nil {
			return nil, err
		}
	}

	if c, _, err := lookup.DistributionOf(r, host.OrgID, host.ID); err == nil {
		m.distribution.Renderer, m.distribution.vars = resolveVariables(r, lookup.OwnerOf(c), see)
		if err := m.distribution.linkErr; err != nil {
			return nil, err
		}

		m.inheritHardware()
		if err := m.renderSettings(); err != nil {
			return nil, err
		}

		m.fillSpellings()
	}

	return m, nil
}

// defaultHardware returns the values of the settings that exported templates use without declaring them.
func defaultHardware() variables {
	return variables{
		"vm_arch":      []byte(`"x86_64"`),
		"vm_memory":    []byte("1024"),
		"vm_nvirtcpus": []byte("1"),
		"vm_capacity":  []byte("10240"),
	}
}

// inheritHardware copies hardware settings, such as vm_memory, from the platform to the distribution where the
// distribution only has a default, so that the templates of both describe the same machine.
func (m *machineData) inheritHardware() {
	for key := range defaultHardware() {
		value, ok := m.platform.vars[key]
		if ok && m.platform.sources[key].Owner.ID != "" && m.distribution.sources[key].Owner.ID == "" {
			m.distribution.vars[key] = value
			m.distribution.sources[key] = m.platform.sources[key]
		}
	}
}

// with returns the variables for a template of a platform or distribution. They consist of the default hardware,
// overridden by settings, and the built-in variables (starting with "_") that describe the machine and its provisioning
// job. token is the enrollment token. If it is empty, a mask takes its place.
func (m *machineData) with(settings variables, token string) variables {
	urls := map[string]string{}
	if m.distribution.Renderer != nil {
		for _, f := range *m.distribution.chain.Templated.FileList() {
			urls[f.Name] = m.boot.FileURL(f.Name)
		}

		if name := textOf(m.distribution.vars[model.FlavorConfig]); name != "" { // it may be uploaded later
			urls[name] = m.boot.FileURL(name)
		}
	}

	machineID := m.host.ID

	// The mode tells a platform's template whether the machine boots an installer ("create") or already has a system on
	// its disk ("define").
	mode := "create"
	machine, exists := state.Get[model.MachineRow](m.r, m.host.ID)
	agentEnabled := textOf(m.distribution.vars[model.ProvisionAgent]) != model.AgentNone
	if exists {
		machineID = cmp.Or(m.boot.machineID, machine.ID)
		agentEnabled = !machine.Agentless
	}

	if (exists && !machine.Provisioning) || textOf(m.distribution.vars[model.FlavorImage]) != "" {
		mode = "define"
	}

	packages, services := SoftwareOf(m.r, m.host)
	_, address, _ := strings.Cut(m.boot.Node, "://")
	script := m.boot.Node + "/agent/install.sh"
	out := defaultHardware()
	for key, value := range settings {
		if string(value) != "null" {
			out[key] = value
		}
	}

	for name, value := range map[string]any{
		"_urls":         urls,
		"_retries":      m.retries(),
		"_report_url":   m.boot.URL("report"),
		"_applications": map[string]any{"packages": packages, "services": services},
		"_agent": map[string]any{
			"enabled":     agentEnabled,
			"token":       cmp.Or(token, lookup.MaskText),
			"token_url":   m.boot.URL("token"),
			"install_url": script,
			"bus":         append([]string{}, m.boot.Bus...),
		},
		// ComodIT's agent logged in with the keys of the organization, which no machine may have.
		"_org": map[string]any{
			"name":       lookup.OrganizationName(m.r, m.host.OrgID),
			"access_key": "unused",
			"secret_key": "unused",
		},
		"_config":     map[string]any{"comodit_host": address},
		"_setup_url":  script,
		"_machine_id": machineID,
		// These values appear only in previews. Drivers replace them with real ones.
		"_mode":         mode,
		"_libvirt_uuid": machineID,
		"_path":         "/var/lib/libvirt/images/muster-" + machineID + ".qcow2",
	} {
		out[name] = model.ToJSON(value)
	}

	out["_network"] = model.ToJSON(cmp.Or(textOf(settings["libvirt.network"]), "default"))
	if kind := domainType(settings); kind != "" {
		out["_type"] = model.ToJSON(kind)
	}

	return out
}

// retries returns how often a machine should repeat a request to the node, with five seconds between the attempts, so
// that it keeps trying for as long as Muster waits for it by default, or for model.ProvisionTimeout.
func (m *machineData) retries() int {
	const perMinute, imageMinutes, installerMinutes, maxMinutes = 12, 15, 90, 24 * 60
	for _, vars := range []variables{m.distribution.vars, m.platform.vars} {
		text := strings.Trim(string(vars[model.ProvisionTimeout]), `"`)
		if minutes, err := strconv.ParseFloat(text, 64); err == nil && minutes > 0 {
			return int(min(minutes, maxMinutes)*perMinute) + 1
		}
	}

	if textOf(m.distribution.vars[model.FlavorImage]) != "" {
		return imageMinutes * perMinute
	}

	return installerMinutes * perMinute
}

// domainType returns the domain type that the libvirt driver will use regardless of the template, or "" if the template
// decides.
func domainType(settings variables) string {
	for _, kind := range []string{"lxc", "test"} {
		if strings.HasPrefix(textOf(settings["libvirt.connectUrl"]), kind) {
			return kind
		}
	}

	if kind := textOf(settings["libvirt.type"]); kind == "kvm" || kind == "qemu" {
		return kind
	}

	return ""
}

// isTemplate reports whether a setting of the distribution must be rendered. Secrets are never rendered, and neither
// are inherited settings that the distribution does not know, which belong to applications.
func (m *machineData) isTemplate(key string) bool {
	text := textOf(m.distribution.vars[key])
	if m.distribution.sources[key].Secret || (!strings.Contains(text, "${") && !strings.Contains(text, "<#")) {
		return false
	}

	return m.rank(key) > 0
}

// rank says how specifically a key is meant for the distribution: 2 if it is set on the host's distribution context, 1
// if the distribution itself sets or declares it, and 0 if it is merely inherited.
func (m *machineData) rank(key string) int {
	chain := m.distribution.chain
	switch {
	case chain.Listed[model.SettingKey(chain.Owners[0].ID, key)] != nil:
		return 2
	case chain.Listed[model.SettingKey(chain.Templated.Base().ID, key)] != nil,
		model.ParameterFor(chain.Templated, key) != nil:
		return 1
	}

	return 0
}

// renderSettings replaces each distribution setting that is a template, such as kernel arguments with a URL, by its
// rendering. The templates cannot read secrets, because the results appear in command lines and errors. It returns an
// Invalid error that names the first setting that fails.
func (m *machineData) renderSettings() error {
	dist := m.distribution

	// derived records which settings each rendered value depends on, to decide later who may see it.
	dist.derived = map[string][]model.Source{}
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(dist.vars)), func(key string) bool { return !m.isTemplate(key) })
	if len(keys) == 0 {
		return nil
	}

	public := maps.Clone(dist.vars)
	maps.DeleteFunc(public, func(key string, _ json.RawMessage) bool { return dist.sources[key].Secret })

	// The empty token is rendered as a mask.
	vars := m.with(public, "")
	vars[distributionVariable] = model.ToJSON(public)
	m.prepare(dist.Renderer, vars)
	for _, key := range keys {
		if err := renderSetting(dist.Renderer, key, dist.vars); err != nil {
			return model.Errorf(model.Invalid,
				"setting %q of the distribution: %v; its value is a template that can use all settings except secret ones",
				key, err)
		}
	}

	return nil
}

// renderSetting replaces the template in vars[key] with its result.
func renderSetting(re *Renderer, key string, vars variables) error {
	p := parse(re.budget, key, textOf(vars[key]),
		freemarker.Options{Limits: freemarker.Limits{Output: maxRenderedSetting}})
	if p.err != nil {
		return p.err
	}

	text, sources, err := re.render(p.template)
	re.derived[key] = sources
	if err != nil {
		return err
	}

	vars[key] = model.ToJSON(text)
	return nil
}

// fillSpellings handles the settings for the kernel, the initrd and the kernel arguments, each of which has several
// accepted names. It sets all names to the value with the highest rank. If there are no kernel arguments but an answer
// file, it generates arguments that point to that file.
func (m *machineData) fillSpellings() {
	dist := m.distribution
	for _, key := range []string{model.FlavorKernel, model.FlavorInitrd, model.FlavorArgs} {
		namesInUse := slices.DeleteFunc(model.Spellings(key), func(name string) bool {
			return dist.vars[name] == nil || (name != key && m.rank(name) == 0) // an application may have a setting "kernel"
		})
		if answers := textOf(dist.vars[model.FlavorConfig]); len(namesInUse) == 0 &&
			key == model.FlavorArgs && answers != "" {
			dist.vars[key] = model.ToJSON("text ks=" + m.boot.FileURL(answers) + " inst.ks=" + m.boot.FileURL(answers))
			dist.derived[key] = machineSources(m.r, m.host)
			namesInUse = []string{key}
		}

		if len(namesInUse) == 0 {
			continue
		}

		best := slices.MaxFunc(namesInUse, func(a, b string) int { return m.rank(a) - m.rank(b) })
		for _, name := range model.Spellings(key) {
			dist.vars[name] = dist.vars[best]
			dist.sources[name] = dist.sources[best]
			dist.derived[name] = dist.derived[best]
		}
	}
}

// machineSources returns the sources to attribute to the enrollment token and the job's URLs. Whoever has those can
// obtain every secret of the machine, so they are as secret as all of them together.
func machineSources(r state.Reader, host *model.HostRow) []model.Source {
	out := []model.Source{{Owner: lookup.OwnerOf(host), Secret: true}}
	for _, o := range resolve.HostSecrets(r, host.ID) {
		out = append(out, model.Source{Owner: o, Secret: true})
	}

	return out
}

// prepare sets the template data of re to vars, and records which secrets the built-in variables expose.
func (m *machineData) prepare(re *Renderer, vars variables) {
	if re.derived == nil {
		re.derived = map[string][]model.Source{}
	}

	job := machineSources(m.r, m.host)
	for _, name := range []string{"_urls", "_report_url", "_agent"} {
		re.derived[name] = job
	}

	if m.distribution.Renderer != nil {
		re.derived[distributionVariable] = slices.AppendSeq(slices.Clone(job), maps.Values(m.distribution.sources))
	}

	re.data, re.err = dataOf(hostVariableOf(m.r, m.host), vars)
}

// newMachineRenderer returns the Renderer for the files of a host's platform or distribution. owner.Level selects one
// of the two. Templates receive its settings for this host, the built-in variables, the driver's variables in
// boot.Vars, and the distribution's settings as _distribution.
//
// It returns a NotFound error if the host has no platform or distribution as requested, and an Invalid error if a
// setting cannot be rendered.
func newMachineRenderer(
	r state.Reader, host *model.HostRow, owner model.Owner, see resolve.See, boot Boot,
) (*Renderer, error) {
	m, err := newMachineData(r, host, see, boot)
	if err != nil {
		return nil, err
	}

	own := m.distribution
	if owner.Level == model.LevelPlatformContext {
		own = m.platform
	}

	if own.Renderer == nil {
		return nil, model.Errorf(model.NotFound, "context not found")
	}

	vars := m.with(own.vars, boot.Token)
	if owner.Level == model.LevelPlatformContext {
		maps.Copy(vars, networkBootExamples(r, host))
	}

	for name, value := range boot.Vars {
		vars[name] = model.ToJSON(value)
	}

	// A path setting, such as the kernel's, has several accepted names (spellings). If the main one is not set, a value
	// under another name, such as "kernel", is an inherited setting that was meant for an application and merely has the
	// same key. No driver has checked it as a path, so drop it.
	for _, key := range model.PathKeys() {
		if m.distribution.vars[key] == nil {
			maps.DeleteFunc(m.distribution.vars, func(name string, _ json.RawMessage) bool {
				return model.Spellings(name)[0] == key
			})
		}
	}

	// The driver may override single settings of the distribution, under all their names.
	var replaced variables
	_ = json.Unmarshal(model.ToJSON(boot.Vars[distributionVariable]), &replaced) // other types are ignored
	for key, value := range replaced {
		for _, name := range model.Spellings(key) {
			m.distribution.vars[name] = value
		}
	}

	vars[distributionVariable] = model.ToJSON(m.distribution.vars)
	m.prepare(own.Renderer, vars)
	return own.Renderer, nil
}

// networkBootExamples returns placeholder values for the variables that the PXE driver passes to its script, for use in
// previews. It returns nil for other platforms.
func networkBootExamples(r state.Reader, host *model.HostRow) variables {
	if _, p, err := lookup.PlatformOf(r, host.OrgID, host.ID); err != nil ||
		!strings.HasSuffix(p.Document.Driver.ClassName, ".PxeDriver") {
		return nil
	}

	return variables{
		"_kernel":      []byte(`"http://MIRROR/KERNEL"`),
		"_initrd":      []byte(`"http://MIRROR/INITRD"`),
		"_failure_url": []byte(`"http://NODE/FAILURE"`),
		"_mac":         []byte(`"52:54:00:00:00:00"`),
		"_firmware":    []byte(`"bios"`),
	}
}

// withPublicError calls render with access to all secrets. Errors are shown to everyone who may read the host, and
// could reveal a secret. So after a failure it renders again without secrets, and returns that error, or a generic one
// that names what.
func withPublicError[T any](what string, boot Boot, render func(resolve.See, Boot) (T, error)) (T, error) {
	out, err := render(resolve.SeeAll, boot)
	if err == nil {
		return out, nil
	}

	boot.Link = ""
	boot.Token = ""
	if _, err := render(func(_ model.Owner, secret bool) bool { return !secret }, boot); err != nil {
		return out, err
	}

	return out, model.Errorf(model.Invalid, "%s cannot be rendered; the reason is hidden because it may depend on "+
		"secrets: render it as a member of the group users", what)
}

// RenderForMachine renders a file with all secrets, for a driver or an installer. of is RenderPlatformFile or
// RenderDistributionFile. Errors do not depend on secrets.
func RenderForMachine(of RenderFunc, r state.Reader, orgID, hostID, file string, boot Boot) ([]byte, error) {
	return withPublicError(`file "`+file+`"`, boot, func(see resolve.See, boot Boot) ([]byte, error) {
		return of(r, orgID, hostID, file, see, boot)
	})
}

// DistributionSettings returns the settings of a host's distribution for a driver: rendered, and in all spellings. It
// can fail with an Invalid error.
func DistributionSettings(r state.Reader, host *model.HostRow, boot Boot) (map[string]json.RawMessage, error) {
	return withPublicError("a setting of the distribution", boot, func(see resolve.See, boot Boot) (variables, error) {
		m, err := newMachineData(r, host, see, boot)
		if err != nil {
			return nil, err
		}

		return m.distribution.vars, nil
	})
}

// RenderWithoutHost renders the template in settings[key] with only these settings, and nothing that describes a host
// or its machine. It returns nil if the template fails.
func RenderWithoutHost(r state.Reader, orgID string, settings map[string]json.RawMessage, key string) json.RawMessage {
	vars := defaultHardware()
	maps.Copy(vars, settings)
	data, err := dataOf(resolve.HostAttributes{}, vars)
	if err != nil {
		return nil
	}

	budget := newBudget(r, orgID)
	p := parse(budget, key, textOf(vars[key]), freemarker.Options{Limits: freemarker.Limits{Output: maxRenderedSetting}})
	if p.err != nil {
		return nil
	}

	text, _, err := p.template.RenderWithUses(budget, data)
	if err != nil {
		return nil
	}

	return model.ToJSON(text)
}

// DownloadsAgent reports whether a file of a distribution names the script that installs the agent from a node.
func DownloadsAgent(r state.Reader, d *model.DistributionRow) bool {
	return slices.ContainsFunc(*d.FileList(), func(f model.File) bool {
		return bytes.Contains(storedContent(r, d, f.Name), []byte("_agent.install_url"))
	})
}

// OldAgentLines checks whether a distribution's file, as rendered for a host, runs ComodIT's agent. If so, it returns
// the numbers of the template's lines that mention that agent.
func OldAgentLines(r state.Reader, d *model.DistributionRow, hostID, file string) (lines []string) {
	for i, line := range bytes.Split(storedContent(r, d, file), []byte("\n")) {
		if bytes.Contains(line, []byte("comodit-agent")) {
			lines = append(lines, strconv.Itoa(i+1))
		}
	}

	if len(lines) == 0 {
		return nil
	}

	public := func(_ model.Owner, secret bool) bool { return !secret }

	// An error is reported when the file is used.
	text, _ := RenderDistributionFile(r, d.OrgID, hostID, file, public, Boot{})
	if !bytes.Contains(text, []byte("/usr/bin/comodit-agent")) {
		return nil
	}

	return lines
}
