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

// machineType is the name of the type of the objects from machineOf.
const machineType = "instance"

// machineOf returns an object that stands for a host's machine in a difference. It is not part of any tree.
func machineOf(host *Object) *Object {
	t := model.Type{
		Name:   machineType,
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
		if o != nil && o.Type.Name == machineType {
			return o
		}
	}

	return nil
}

// unwantedMachines returns the hosts on the server whose machines the site owns and no longer declares. inSite has the
// site's objects by path.
func unwantedMachines(server *Tree, inSite map[string]*Object, owned set) (hosts []*Object) {
	for _, o := range server.Objects {
		isWanted := inSite[o.home] != nil && inSite[o.home].wantsMachine
		if o.Machine != nil && owned[idIn(o.Machine)] && owned.has(o) && !isWanted {
			hosts = append(hosts, o)
		}
	}

	return hosts
}

// addMachines adds the differences that create the site's missing machines, and that destroy the machines of the hosts
// in unwanted if the request allows it. onServer has the server's objects by path.
func (c *Comparison) addMachines(local *Tree, onServer map[string]*Object, unwanted []*Object) {
	var added []Difference
	for _, o := range local.Objects {
		if o.wantsMachine && c.needsMachine(onServer[o.home]) {
			added = append(added, Difference{Action: Create, Path: machineOf(o).home, local: machineOf(o)})
			c.result.Machines = append(c.result.Machines, model.SiteMachine{Environment: o.owner.name, Host: o.name})
		}
	}

	confirmed := c.confirmedDestructions(unwanted)
	inSite := local.byPath()
	for _, host := range unwanted {
		c.postponeDeletions(host)

		// A hotfix needs the difference, to refuse it.
		if !confirmed[host] && c.request.Hotfix == "" {
			c.keepMachine(host, inSite[host.home] != nil)
			continue
		}

		added = append(added, Difference{Action: Delete, Path: machineOf(host).home, server: machineOf(host)})
		c.result.Machines = append(c.result.Machines, model.SiteMachine{
			Environment: host.owner.name,
			Host:        host.name,
			IsDestroyed: true,
			MachineID:   idIn(host.Machine),
		})
	}

	// A host can only be deleted after the request to destroy its machine.
	at := slices.IndexFunc(c.differences, func(d Difference) bool { return d.Action == Delete })
	if at < 0 {
		at = len(c.differences)
	}

	c.differences = slices.Insert(c.differences, at, added...)
}

// confirmedDestructions returns the hosts in unwanted that the request names in Destroy.
func (c *Comparison) confirmedDestructions(unwanted []*Object) map[*Object]bool {
	byName := map[string][]*Object{}
	for _, host := range unwanted {
		byName[host.name] = append(byName[host.name], host)
		byName[host.fullName()] = []*Object{host}
	}

	confirmed := map[*Object]bool{}
	for _, name := range c.request.Destroy {
		switch hosts := byName[name]; len(hosts) {
		case 0: // not an error, so that the command can be repeated after the machine is gone
			c.warn("nothing is destroyed for %.200q: the site has not dropped a machine of its own with this name", name)
		case 1:
			confirmed[hosts[0]] = true
		default:
			c.Refusal = model.Errorf(model.Conflict, "several hosts are named %s; nothing was done: "+
				"specify the one to destroy as ENVIRONMENT/HOST", name)
		}
	}

	return confirmed
}

// keepMachine leaves a machine that the site no longer declares running. If the site doesn't declare the host either,
// the host stays exactly as it is. The site keeps owning it, so that a later apply can destroy the machine.
func (c *Comparison) keepMachine(host *Object, isDeclared bool) {
	c.result.Undestroyed = append(c.result.Undestroyed, host.fullName())
	c.next.Lost = slices.DeleteFunc(c.next.Lost, func(id string) bool { return id == idIn(host.Doc) })
	if !isDeclared {
		c.differences = slices.DeleteFunc(c.differences, func(d Difference) bool { return d.server.within(host) })
	}
}

// needsMachine reports whether a host whose machine the site declares must be provisioned. host is the server's
// version, or nil.
func (c *Comparison) needsMachine(host *Object) bool {
	if host == nil || host.Machine == nil {
		return true
	}

	switch {
	case host.Machine.Get("step") == string(model.ActionDestroy):
		c.Refusal = model.Errorf(model.Conflict, "the machine of %s is being destroyed; nothing was done: wait for "+
			"that, or call it off with muster machine forget --operation %s", host.Title(), idIn(host.Machine))
	case host.Machine.Get("canProvision") == true:
		return true
	case host.Doc.Get("state") == string(model.HostProvisioning):
		c.result.Machines = append(c.result.Machines, model.SiteMachine{Environment: host.owner.name, Host: host.name})
	}

	return false
}

// postponeDeletions drops the deletions of what a host needs until its machine is destroyed: its platform, distribution
// and applications. The next comparison finds them again.
func (c *Comparison) postponeDeletions(host *Object) {
	c.differences = slices.DeleteFunc(c.differences, func(d Difference) bool {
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
			c.result.HasPostponed = true
			c.warn("%s is no longer in the site, but can only be deleted once the machine of %s is destroyed",
				d.Title(), host.Title())
		}

		return isNeeded
	})
}
