package sitedir

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/library/answerfiles"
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
func (r *siteReader) translateMachineKeys(o *site.Object, n *yamldoc.Node) {
	switch {
	case o.Type.Name == "host" && n.Get(keyMachine) != nil:
		o.WantsMachine = n.Get(keyMachine).Scalar == true
		if o.WantsMachine && n.Get("platform") == nil {
			r.Add(n.Get(keyMachine), `%s: "platform" is missing: name the platform that creates the machine`, o.Title())
		}
	case o.Type.Name == "distribution" && n.Get(keyFlavor) != nil:
		flavor, ok := model.FlavorNamed(n.Get(keyFlavor).Text())
		if !ok {
			r.Add(n.Get(keyFlavor), "there is no flavor %.40q: choose one of %s", n.Get(keyFlavor).Text(), model.FlavorNames())
			return
		}

		addFlavor(o, flavor)
	case o.Type.Name == "platform" && n.Get("driver") != nil:
		r.expandDriver(o, n.Get("driver"))
	}
}

// expandDriver replaces the name of a platform's driver with its class. Like the flag --driver, a name also asks for
// the driver's parameters and templates.
func (r *siteReader) expandDriver(o *site.Object, n *yamldoc.Node) {
	name, isShort := o.Doc.Get("driver").(string)
	if !isShort {
		name, _ = site.FieldOf(o.Doc.Get("driver"), "className").(string)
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
	o.UsesDefaults = true
}

// addFlavor adds a flavor's settings, answer file and parameters to a distribution, except for the ones that it has.
func addFlavor(o *site.Object, flavor model.Flavor) {
	o.OnlyNamed = false
	add := func(list string, item map[string]any) {
		doc, _ := ordered.DecodeObject(model.ToJSON(item)) // a map always encodes as an object
		all, _ := o.Doc.Get(list).([]any)
		o.Doc.SetValueForKey(list, append(all, doc))
	}

	declared := site.ItemNames(o.Doc, "settings")
	for _, p := range flavor.Parameters {
		if !slices.ContainsFunc(model.Spellings(p.Key), func(key string) bool { return slices.Contains(declared, key) }) {
			add("settings", map[string]any{"key": p.Key, "value": p.Value})
		}
	}

	content, parameters := answerfiles.ForFlavor(flavor.Name)
	own, _ := o.Doc.Get("parameters").([]any)
	for _, p := range parameters {
		if slices.ContainsFunc(own, func(item any) bool { return site.FieldOf(item, "key") == p.Key }) {
			continue
		}

		item := map[string]any{"name": p.Name, "key": p.Key, "description": p.Description, "schema": p.Schema}
		if p.Value != nil {
			item["value"] = p.Value
		}

		add("parameters", item)
	}

	name := fmt.Sprint(site.Items(o.Doc, "settings")[model.FlavorConfig].Get("value"))
	if site.Items(o.Doc, "files")[name] == nil {
		add("files", map[string]any{"name": name})
	}

	if o.Contents[archive.FilesDir+"/"+name] == nil {
		o.Contents[archive.FilesDir+"/"+name] = content
	}
}
