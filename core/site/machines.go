package site

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/api/answerfiles"
	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// Keys that only a site has.
const (
	keyMachine = "machine" // of a host
	keyFlavor  = "flavor"  // of a distribution
)

// isSiteKey reports whether a key of an object of type t is not a field of the API's document.
func isSiteKey(t model.Type, key string) bool {
	return (t.Name == "host" && key == keyMachine) || (t.Name == "distribution" && key == keyFlavor)
}

// allowMachineKeys adds to the shape of an object of type t the keys with which a site declares machines.
func allowMachineKeys(t model.Type, s *yamldoc.Shape) {
	switch t.Name {
	case "host":
		s.Set(keyMachine, &yamldoc.Shape{Kind: "boolean", Doc: "Whether the site creates a machine on the host's platform."})
	case "distribution":
		s.Set(keyFlavor, &yamldoc.Shape{
			Kind: "string",
			Doc:  "The built-in answer file and default settings to use: " + model.FlavorNames() + ".",
		})
	case "platform":
		s.Fields["driver"].Or = &yamldoc.Shape{Kind: "string"}
		s.Fields["driver"].Doc = "The driver: libvirt, agent, ec2, pxe, free or program.NAME."
	}
}

// translateMachineKeys completes an object from the keys that allowMachineKeys adds. n describes the object.
func (r *siteReader) translateMachineKeys(o *Object, n *yamldoc.Node) {
	switch {
	case o.Type.Name == "host" && n.Get(keyMachine) != nil:
		o.wantsMachine = n.Get(keyMachine).Scalar == true
		if o.wantsMachine && n.Get("platform") == nil {
			r.Add(n.Get(keyMachine), `%s: "platform" is missing: name the platform that creates the machine`, o.Title())
		}
	case o.Type.Name == "distribution" && n.Get(keyFlavor) != nil:
		flavor, ok := model.FlavorNamed(n.Get(keyFlavor).Text())
		if !ok {
			r.Add(n.Get(keyFlavor), "there is no flavor %.40q: choose one of %s", n.Get(keyFlavor).Text(), model.FlavorNames())
			return
		}

		o.addFlavor(flavor)
	case o.Type.Name == "platform" && n.Get("driver") != nil:
		r.expandDriver(o, n.Get("driver"))
	}
}

// expandDriver replaces the name of a platform's driver with its class. Like the flag --driver, a name also asks for
// the driver's parameters and templates.
func (r *siteReader) expandDriver(o *Object, n *yamldoc.Node) {
	name, isShort := o.Doc.Get("driver").(string)
	if !isShort {
		name, _ = field(o.Doc.Get("driver"), "className").(string)
	}

	class, err := model.DriverClass(name)
	switch {
	case !isShort && (err != nil || class == name):
		return
	case err != nil:
		r.Add(n, "there is no driver %.40q: %v", name, err)
		class = name
	}

	driver := ordered.New()
	driver.SetValueForKey("className", class)
	o.Doc.SetValueForKey("driver", driver)
	o.usesDefaults = true
}

// addFlavor adds a flavor's settings, answer file and parameters to a distribution, except for the ones that it has.
func (o *Object) addFlavor(flavor model.Flavor) {
	o.onlyNamed = false
	add := func(list string, item map[string]any) {
		doc, _ := ordered.DecodeObject(model.ToJSON(item)) // a map always encodes as an object
		all, _ := o.Doc.Get(list).([]any)
		o.Doc.SetValueForKey(list, append(all, doc))
	}

	declared := itemNames(o.Doc, "settings")
	for _, p := range flavor.Parameters {
		if !slices.ContainsFunc(model.Spellings(p.Key), func(key string) bool { return slices.Contains(declared, key) }) {
			add("settings", map[string]any{"key": p.Key, "value": p.Value})
		}
	}

	content, parameters := answerfiles.ForFlavor(flavor.Name)
	own, _ := o.Doc.Get("parameters").([]any)
	for _, p := range parameters {
		if slices.ContainsFunc(own, func(item any) bool { return field(item, "key") == p.Key }) {
			continue
		}

		item := map[string]any{"name": p.Name, "key": p.Key, "description": p.Description, "schema": p.Schema}
		if p.Value != nil {
			item["value"] = p.Value
		}

		add("parameters", item)
	}

	name := fmt.Sprint(items(o.Doc, "settings")[model.FlavorConfig].Get("value"))
	if items(o.Doc, "files")[name] == nil {
		add("files", map[string]any{"name": name})
	}

	if o.Contents[archive.FilesDir+"/"+name] == nil {
		o.Contents[archive.FilesDir+"/"+name] = content
	}
}

// machineOf returns an object that stands for a host's machine in a difference. It is not part of any tree.
func machineOf(host *Object) *Object {
	t := model.Type{
		Name:   model.MachineClaim,
		Title:  "machine",
		Owner:  "host",
		Path:   "instance",
		Route:  "host.instance",
		Single: true,
	}

	machine := newObject(t, host, host.name)
	machine.Doc = ordered.New()
	machine.source = host.source
	return machine
}

// machine returns the object from machineOf if the difference creates or destroys a machine, and otherwise nil.
func (d *Difference) machine() *Object {
	for _, o := range []*Object{d.local, d.server} {
		if o != nil && o.Type.Name == model.MachineClaim {
			return o
		}
	}

	return nil
}

// AwaitsPlatform reports whether applying the difference only starts something that a platform has to finish.
func (d *Difference) AwaitsPlatform() bool {
	return d.machine() != nil || (d.Action == Delete && d.server.Machine != nil)
}

// applyMachine sends or records the request that creates or destroys a machine.
func (a *applier) applyMachine(machine *Object) error {
	verb := ".set"
	if a.d.Action == Delete {
		verb = ".delete"
	}

	return a.call(machine.op(machine.Type.Route+verb, a.org), nil)
}

// unwantedMachines returns the hosts on the server whose machines the site owns and no longer declares. inSite has the
// site's objects by path.
func unwantedMachines(server *Tree, inSite map[string]*Object, owned ownership) (hosts []*Object) {
	for _, o := range server.Objects {
		isWanted := inSite[o.home] != nil && inSite[o.home].wantsMachine
		if o.Machine != nil && owned[idIn(o.Machine)] && owned.has(o) && !isWanted {
			hosts = append(hosts, o)
		}
	}

	return hosts
}

// addMachines adds the differences that create the site's missing machines and destroy the machines of the hosts in
// unwanted. onServer has the server's objects by path, and recorded is what the server has recorded as the site's.
func (c *SiteComparison) addMachines(local *Tree, onServer map[string]*Object, unwanted []*Object, recorded ownership) {
	var added []Difference
	for _, o := range local.Objects {
		if o.wantsMachine && c.needsMachine(onServer[o.home], recorded) {
			machine := machineOf(o)
			added = append(added, Difference{Action: Create, Kind: machine.Type.Title, Path: machine.home, local: machine})
		}
	}

	for _, host := range unwanted {
		machine := machineOf(host)
		added = append(added, Difference{Action: Delete, Kind: machine.Type.Title, Path: machine.home, server: machine})
		c.postponeDeletions(host)
	}

	// A host can only be deleted after the request to destroy its machine.
	at := slices.IndexFunc(c.Differences, func(d Difference) bool { return d.Action == Delete })
	if at < 0 {
		at = len(c.Differences)
	}

	c.Differences = slices.Insert(c.Differences, at, added...)
}

// needsMachine reports whether a host whose machine the site declares must be provisioned. host is the server's
// version, or nil. If the host has a machine, the site claims it.
func (c *SiteComparison) needsMachine(host *Object, recorded ownership) bool {
	if host == nil || host.Machine == nil {
		return true
	}

	if !recorded[idIn(host.Machine)] {
		c.Claims = append(c.Claims, model.SiteClaim{Type: model.MachineClaim, ID: idIn(host.Doc)})
	}

	switch {
	case host.Machine.Get("step") == string(model.ActionDestroy):
		c.Refusal = model.Errorf(model.Conflict, "the machine of %s is being destroyed; nothing was done: wait for "+
			"that, or call it off with muster machine forget --operation %s", host.Title(), idIn(host.Machine))
	case host.Machine.Get("canProvision") == true:
		return true
	case host.Doc.Get("state") == string(model.HostProvisioning):
		c.unfinished = append(c.unfinished, MachineWait{Environment: host.owner.name, Host: host.name})
	}

	return false
}

// postponeDeletions drops the deletions of what a host needs until its machine is destroyed: its platform, distribution
// and applications. The next comparison finds them again.
func (c *SiteComparison) postponeDeletions(host *Object) {
	c.Differences = slices.DeleteFunc(c.Differences, func(d Difference) bool {
		if d.Action != Delete {
			return false
		}

		var isNeeded bool
		switch kind := d.server.Type.Name; kind {
		case "platform", "distribution":
			isNeeded = host.Doc.Get(kind) == d.server.name
		case "application":
			isNeeded = slices.Contains(names(host.Doc.Get("applications")), d.server.name)
		default:
			isNeeded = d.server.Type.Single && d.server.owner == host
		}

		if isNeeded {
			c.HasPostponed = true
			c.Warnings = append(c.Warnings, fmt.Sprintf("%s is no longer in the site, but can only be pruned once the "+
				"machine of %s is destroyed", d.Title(), host.Title()))
		}

		return isNeeded
	})
}

// MachineWait is a machine that a platform is creating or destroying for a site.
type MachineWait struct {
	Environment, Host string
	IsDestroyed       bool
	MachineID         string // of the machine that is destroyed
}

// Machines returns the machines to wait for after c.Differences have been applied. They include the site's machines
// that an earlier request has started to create.
func (c *SiteComparison) Machines() []MachineWait {
	all := slices.Clone(c.unfinished)
	for _, d := range c.Differences {
		machine := d.machine()
		if machine == nil {
			continue
		}

		host := machine.owner
		wait := MachineWait{Environment: host.owner.name, Host: host.name, IsDestroyed: d.Action == Delete}
		if wait.IsDestroyed {
			wait.MachineID = idIn(host.Machine)
		}

		all = append(all, wait)
	}

	return all
}
