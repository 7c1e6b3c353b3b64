package site

import (
	"path"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// compareMachine returns the differences for a machine that the site declares. host is the site's version of its host,
// and server is the server's version, or nil. inSite has the site's objects by path.
func (c *Comparison) compareMachine(host, server *Object, inSite map[string]*Object) []Difference {
	if server == nil || server.Machine == nil {
		return c.provision(host, c.isPhysical(host, inSite))
	}

	hostID := idIn(server.Doc)
	machine, _ := state.Get[model.MachineRow](c.org.State, hostID) // server.Machine is its document
	work, hasWork := machines.WorkOn(c.org.State, hostID)
	switch {
	case hasWork && work.Do == model.ActionDestroy && !work.Failed:
		return c.callOffDestruction(host, server, work)
	case hasWork && work.ErasesServer && machine.Provisioning:
		return c.compareInstallation(host, server, work)
	case c.erasable[host] && machines.NeverEnrolled(c.org.State, hostID):
		return c.rebuild(host, server)
	case c.erasable[host]:
		c.warn("nothing is destroyed for %s: the site declares its machine, which may be in use; to rebuild it anyway, "+
			"run muster machine destroy first", host.fullName())
	}

	if server.Machine.Get("canProvision") == true {
		return c.provision(host, c.isPhysical(host, inSite))
	}

	if server.Doc.Get("state") == string(model.HostProvisioning) {
		c.await(host)
	}

	return nil
}

// compareInstallation is compareMachine for a physical server whose installation is unfinished or has failed.
func (c *Comparison) compareInstallation(host, server *Object, work *model.MachineWork) []Difference {
	hasEnded := work.Failed || machines.IsRevoked(c.org.State, work)
	switch {
	case c.erasable[host] && (hasEnded || c.changesHardware(server)):
		return c.rebuild(host, server)
	case hasEnded:
		c.result.Unerased = append(c.result.Unerased, host.fullName())
	default:
		c.await(host)
	}

	return nil
}

// refuseRedirectedInstallers returns a Conflict error if the edits point an unfinished installation at another server.
// It compares resolved values, because an address can be inherited or linked. A rebuild has ended its installation.
func (c *Comparison) refuseRedirectedInstallers(before, after state.Reader) error {
	for _, work := range state.List[model.MachineWork](after, model.MachineWorkOf(c.org.Row.ID)) {
		if !work.ErasesServer || work.Failed || serverAddresses(before, work) == serverAddresses(after, work) {
			continue
		}

		name := "HOST"
		if host, ok := state.Get[model.HostRow](after, work.HostID); ok && c.org.Grants.OnHost(host).Has(model.PermView) {
			name = model.ShellWord(work.Name)
		}

		return model.Errorf(model.Conflict, "a host is being installed, and its new address may belong to another server; "+
			"nothing was done: to erase that server, set the address on the host itself, and pass --destroy %s", name)
	}

	return nil
}

// serverAddresses returns the values that say which physical server an installation erases.
func serverAddresses(r state.Reader, work *model.MachineWork) (addresses [2]string) {
	attachment, _, err := lookup.PlatformOf(r, work.OrgID, work.HostID)
	if err != nil {
		return addresses
	}

	for i, key := range []string{model.MACAddressKey, model.PowerAddress} {
		setting, _ := resolve.KeyForDriver(r, lookup.OwnerOf(attachment), key)
		addresses[i] = string(setting.Value)
	}

	return addresses
}

// changesHardware reports whether the site changes a setting that says which physical server a host is.
func (c *Comparison) changesHardware(host *Object) bool {
	isAddress := func(f Field) bool { return f.item == model.MACAddressKey || f.item == model.PowerAddress }
	return slices.ContainsFunc(c.differences, func(d Difference) bool {
		return d.server.within(host) && slices.ContainsFunc(d.Fields, isAddress)
	})
}

// provision returns the difference that provisions a host, unless that erases a server which the request doesn't name.
// No record proves that a server is empty, because records can be restored or forgotten.
func (c *Comparison) provision(host *Object, isPhysical bool) []Difference {
	// A hotfix needs the difference, to refuse it.
	if isPhysical && !c.erasable[host] && c.request.Hotfix == "" {
		c.result.Unerased = append(c.result.Unerased, host.fullName())
		return nil
	}

	return c.create(host)
}

func (c *Comparison) create(host *Object) []Difference {
	c.await(host)
	return []Difference{{Action: Create, Path: machineOf(host).home, local: machineOf(host)}}
}

// await makes a host's new machine part of the apply's outcome.
func (c *Comparison) await(host *Object) {
	c.result.Machines = append(c.result.Machines, model.SiteMachine{Environment: host.Owner.Name, Host: host.Name})
}

// rebuild adds the difference that destroys a host's machine, and returns the one that creates another. The destruction
// precedes the edits, because a host with a machine can't switch to another platform or distribution.
func (c *Comparison) rebuild(host, server *Object) []Difference {
	destruction := Difference{Action: Delete, Path: machineOf(server).home, server: machineOf(server), isRebuild: true}
	c.differences = slices.Insert(c.differences, 0, destruction)
	return c.create(host)
}

// callOffDestruction returns the difference that keeps a machine which the site declares again, as after a revert. It
// sets c.Refusal if the platform may have been asked already.
func (c *Comparison) callOffDestruction(host, server *Object, work *model.MachineWork) []Difference {
	if !work.IsPostponed() {
		c.Refusal = model.Errorf(model.Conflict, "the machine of %s is being destroyed; nothing was done: wait for "+
			"that, or call it off with muster machine forget --operation %s", host.Title(), work.MachineID)
		return nil
	}

	return []Difference{{
		Action: Update,
		Path:   machineOf(host).home,
		Fields: []Field{{Name: "destruction", Server: "pending", Folder: "called off"}},
		local:  machineOf(host),
		server: machineOf(server),
	}}
}

// isPhysical reports whether the platform of one of the site's hosts installs physical servers.
func (c *Comparison) isPhysical(host *Object, inSite map[string]*Object) bool {
	if c.org.Driver == nil { // the organization doesn't exist yet
		return false
	}

	name, _ := host.Doc.Get("platform").(string)
	if attachment := inSite[path.Join(host.home, "platform")]; attachment != nil {
		name = attachment.Name
	}

	var class string
	if platform := inSite[path.Join("platforms", name)]; platform != nil {
		class, _ = FieldOf(platform.Doc.Get("driver"), "className").(string)
	}

	if stored, err := lookup.ByName[model.PlatformRow](c.org.State, c.org.Row.ID, name); err == nil && class == "" {
		class = stored.Document.Driver.ClassName
	}

	driver, _ := c.org.Driver(class)
	return driver.Physical
}

// machineOperation returns the operation that applies a difference in a machine.
func (c *Comparison) machineOperation(d Difference) (op Operation) {
	switch d.Action {
	case Create:
		op = d.local.creation()
		op.MayErase = c.erasable[d.local.Owner]
	case Update:
		op = d.server.op("machines.delete")
		op.Params = map[string]string{"org": op.Params["org"], "id": idIn(d.server.Owner.Machine)}
	case Delete:
		op = d.server.op(d.server.Type.Route + ".delete")
		op.FreesHost = d.isRebuild
	}

	return op
}

// SkipOutdated returns provisions without the retries that can't help, because their machines were built from other
// settings than the ones in r, which must include the site's edits. It also drops their differences.
func (c *Comparison) SkipOutdated(r state.Reader, provisions []Operation) (remaining []Operation) {
	for _, op := range provisions {
		if machines.IsOutdated(r, c.ids[op.object.Owner.home]) {
			c.differences = slices.DeleteFunc(c.differences, func(d Difference) bool { return d.local == op.object })
		} else {
			remaining = append(remaining, op)
		}
	}

	return remaining
}

// NewMachines returns the hosts whose new machines the apply waits for, as ENVIRONMENT/HOST.
func (c *Comparison) NewMachines() (names []string) {
	for _, machine := range c.result.Machines {
		if !machine.IsDestroyed {
			names = append(names, machine.Environment+"/"+machine.Host)
		}
	}

	return names
}
