package check

import (
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/selector"
)

// objectChecker runs the server's checks that need more than one object's document.
type objectChecker struct {
	*checker
	declared map[[2]string]bool // by type and name, which is ENVIRONMENT/HOST for a host
	// hasUnknownParts is whether the site only names an application or a workflow, which another site may define.
	hasUnknownParts bool
}

// checkObjects checks the objects of a site that was read without mistakes. It adds rows that samples must not see.
func (c *checker) checkObjects(all []sitedir.Declaration) {
	o := &objectChecker{checker: c, declared: map[[2]string]bool{}}
	for _, d := range all {
		name := d.Name
		if d.Type.Name == "host" {
			name = d.Owner.Name + "/" + name
		}

		o.declared[[2]string{d.Type.Name, name}] = true
		hasParts := d.Type.Name == "application" || d.Type.Name == "workflow"
		o.hasUnknownParts = o.hasUnknownParts || (hasParts && d.OnlyNamed && !d.FromLibrary)
	}

	for _, d := range all {
		o.link(d)
	}

	for _, d := range all {
		o.check(d)
	}

	for _, s := range c.settings {
		o.report(s.owner, s.node, orchestrate.CheckSettingPlace(c.rows, s.row.Owner, &s.Setting))
		o.checkHostList(s)
	}
}

// expect reports whether the site declares an object. Otherwise it only warns, because the organization may have it.
func (o *objectChecker) expect(at *yamldoc.Node, typeName, name string) bool {
	isDeclared := o.declared[[2]string{typeName, name}]
	if !isDeclared {
		o.warn(at, "the site does not declare the %s %.80q: the server refuses this unless it has one", typeName, name)
	}

	return isDeclared
}

func (o *objectChecker) report(d sitedir.Declaration, at *yamldoc.Node, err error) {
	if err != nil {
		o.fail(at, "%s: %v", d.Title(), err)
	}
}

// decodeDocument returns the document of a valid object.
func decodeDocument[T any](d sitedir.Declaration) T {
	doc, _ := model.Decode[T](model.ToJSON(d.Doc)) // ReadSite has decoded it before
	return doc
}

// link adds or completes the row of an object, with only the references that stay inside the site.
func (o *objectChecker) link(d sitedir.Declaration) {
	object := model.NewObject(o.org.ID, o.org.ID, d.Name)
	switch d.Type.Name {
	case "environment":
		env, _ := lookup.ByName[model.EnvironmentRow](o.rows, o.org.ID, d.Name) // newChecker has added it
		if source := d.Node.Get("promoteFrom"); source.Text() != "" && o.expect(source, "environment", source.Text()) {
			env.PromoteFrom = source.Text()
		}
	case "role":
		role, _ := lookup.ByName[model.RoleRow](o.rows, o.org.ID, d.Name) // newChecker has added it
		role.After = slices.DeleteFunc(decodeField[[]string](d, "after"), func(name string) bool {
			return !o.expect(d.Node.Get("after"), "role", name)
		})
	case "hostgroup":
		o.rows.Add(&model.HostgroupRow{Object: object})
		for _, member := range decodeField[[]model.GroupedHost](d, "hosts") {
			o.expect(d.Node.Get("hosts"), "host", member.Environment+"/"+member.Host)
		}
	case "platformcontext", "distributioncontext":
		o.expect(d.Node, d.Type.NameField, d.Name)
	case "webhook":
		o.rows.Add(&model.WebhookRow{Object: object})
	case "workflow":
		o.rows.Add(&model.WorkflowRow{Object: object, Kind: workflow.KindOf(decodeDocument[model.Workflow](d))})
	}
}

func (o *objectChecker) check(d sitedir.Declaration) {
	switch d.Type.Name {
	case "environment":
		env, _ := lookup.ByName[model.EnvironmentRow](o.rows, o.org.ID, d.Name)
		o.report(d, d.Node.Follow("promoteFrom"), delivery.CheckPromoteFrom(o.rows, env))
	case "role":
		if role, _ := lookup.ByName[model.RoleRow](o.rows, o.org.ID, d.Name); len(role.After) > 0 {
			o.report(d, d.Node.Get("after"), delivery.CheckAfter(o.rows, role))
		}
	case "context":
		if app := o.application(d.Name); app.row != nil && (!app.OnlyNamed || app.FromLibrary) {
			o.report(d, d.Node, orchestrate.CheckContext(app.row, decodeDocument[model.ApplicationContext](d)))
		}
	case "workflow":
		o.checkWorkflow(d)
	case "platform":
		row := &model.PlatformRow{Document: decodeDocument[model.Platform](d)}
		row.Object = model.NewObject(o.org.ID, o.org.ID, d.Name)
		o.checkTemplated(d, row)
	case "distribution":
		row := &model.DistributionRow{Document: decodeDocument[model.Distribution](d)}
		row.Object = model.NewObject(o.org.ID, o.org.ID, d.Name)
		o.checkTemplated(d, row)
	}
}

func (o *objectChecker) checkWorkflow(d sitedir.Declaration) {
	doc := decodeDocument[model.Workflow](d)
	if doc.Action != nil && doc.Action.Workflow != "" && !o.expect(d.Node.Get("action"), "workflow", doc.Action.Workflow) {
		return
	}

	err := workflow.CheckDeclared(o.rows, o.org.ID, doc)
	if err != nil && o.hasUnknownParts {
		o.warn(d.Node, "%s: %v", d.Title(), err)
		return
	}

	o.report(d, d.Node, err)
}

// checkTemplated checks the parameters, templates and settings of a platform or a distribution.
func (o *objectChecker) checkTemplated(d sitedir.Declaration, row model.TemplatedRow) {
	o.rows.Add(row)

	var schemas jsonschema.Checker
	for _, param := range *row.ParameterList() {
		if string(param.Value) == lookup.Mask {
			param.Value = nil // the secret is unknown, and its mask need not fit the schema
		}

		o.report(d, d.Node.Follow("parameters"), orchestrate.CheckParameter(row, &param, &schemas))
	}

	for _, file := range decodeField[[]model.File](d, "files") {
		content := d.Contents[archive.FilesDir+"/"+file.Name]
		o.report(d, d.Node.Follow("files"), plan.CheckTemplate(o.rows, "", &file, content))
	}

	for _, doc := range decodeField[[]model.Setting](d, "settings") {
		at := d.Node.Follow("settings." + doc.Key)
		o.report(d, at, orchestrate.CheckSettingPlace(o.rows, lookup.OwnerOf(row), &doc))
		if string(doc.Value) != lookup.Mask {
			o.report(d, at, orchestrate.CheckSettingValue(o.rows, lookup.OwnerOf(row), &doc))
		}
	}
}

func (o *objectChecker) checkPublicKey(s *setting) {
	application, _ := model.SplitKey(s.PublicKey)
	if application == "" || !o.expect(s.node, "application", application) {
		return
	}

	if err := delivery.CheckPublicKey(o.rows, o.org.ID, s.PublicKey); err != nil {
		o.fail(s.node, "setting %q: %v", s.Key, err)
	}
}

func (o *objectChecker) checkHostList(s *setting) {
	if s.Hosts == "" {
		return
	}

	o.checkPublicKey(s)
	_, err := fleet.NewHostList(o.rows, o.org.ID, s.Hosts)
	if err == nil {
		return
	}

	// The cause may be an object that only the server has.
	node, _ := selector.Parse(s.Hosts) // ReadSite has parsed it before
	for _, keys := range [][]string{{"environment", "env"}, {"application", "app"}, {"role"}} {
		for _, key := range keys {
			for _, name := range selector.ValuesOf(node, key) {
				if !name.Pattern && !o.expect(s.node, keys[0], name.Text) {
					return
				}
			}
		}
	}

	o.report(s.owner, s.node, err)
}
