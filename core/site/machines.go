package site

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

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

	machine := NewObject(t, host, host.Name)
	machine.Doc = ordered.New()
	machine.Source = host.Source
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
		isWanted := inSite[o.home] != nil && inSite[o.home].WantsMachine
		if o.Machine != nil && owned[idIn(o.Machine)] && owned.has(o) && !isWanted {
			hosts = append(hosts, o)
		}
	}

	return hosts
}

// addMachines adds the differences that create the site's missing machines, and that destroy the machines of the hosts
// in unwanted, as far as the request allows that. onServer has the server's objects by path.
func (c *Comparison) addMachines(local *Tree, onServer map[string]*Object, unwanted []*Object) {
	declared := slices.DeleteFunc(slices.Clone(local.Objects), func(o *Object) bool { return !o.WantsMachine })
	c.erasable = c.namedHosts(slices.Concat(declared, unwanted))

	var added []Difference
	inSite := local.byPath()
	for _, o := range declared {
		added = append(added, c.compareMachine(o, onServer[o.home], inSite)...)
	}

	for _, host := range unwanted {
		c.postponeDeletions(host)

		// A server that stays uninstalled may be this machine's replacement.
		if c.erasable[host] && len(c.result.Unerased) > 0 {
			c.warn("the machine of %s stays until the site's servers are installed", host.Title())
			delete(c.erasable, host)
		}

		// A hotfix needs the difference, to refuse it.
		if !c.erasable[host] && c.request.Hotfix == "" {
			c.keepMachine(host, inSite[host.home] != nil)
			continue
		}

		added = append(added, Difference{Action: Delete, Path: machineOf(host).home, server: machineOf(host)})
		c.result.Machines = append(c.result.Machines, model.SiteMachine{
			Environment: host.Owner.Name,
			Host:        host.Name,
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

// namedHosts returns the hosts in candidates that the request names in Destroy.
func (c *Comparison) namedHosts(candidates []*Object) map[*Object]bool {
	byName := map[string][]*Object{}
	for _, host := range candidates {
		byName[host.Name] = append(byName[host.Name], host)
		byName[host.fullName()] = []*Object{host}
	}

	confirmed := map[*Object]bool{}
	for _, name := range c.request.Destroy {
		switch hosts := byName[name]; len(hosts) {
		case 0: // not an error, so that the command can be repeated after the machine is gone
			c.warn("nothing is destroyed for %.200q: the site has no machine of its own with this name", name)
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
			isNeeded = host.Doc.Get(kind) == d.server.Name
		case "application":
			isNeeded = slices.Contains(NamesIn(host.Doc.Get("applications")), d.server.Name)
		default:
			isNeeded = d.server.Type.Single && d.server.Owner == host
		}

		if isNeeded {
			c.result.HasPostponed = true
			c.warn("%s is no longer in the site, but can only be deleted once the machine of %s is destroyed",
				d.Title(), host.Title())
		}

		return isNeeded
	})
}
