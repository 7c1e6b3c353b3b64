package check

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// checker holds a site as the rows that a server would have after applying it.
type checker struct {
	findings
	ctx  context.Context
	rows *state.Static
	org  *model.OrganizationRow

	environments []*model.EnvironmentRow
	roles        []*role
	hosts        []*host
	applications []*application
	others       []sitedir.Declaration // workflows, platforms and so on

	settings []*setting
	byKey    map[string][]*setting
	byRow    map[*model.SettingRow]*setting
}

type application struct {
	sitedir.Declaration
	row       *model.ApplicationRow // nil if the application can't be decoded
	keys      []string              // of its parameters
	templates []*template
}

type role struct {
	sitedir.Declaration
	row          *model.RoleRow
	selector     selector.Node // nil if it is invalid
	applications []string
	settings     []*setting
}

// host is a host that the site declares.
type host struct {
	sitedir.Declaration
	row           *model.HostRow
	environment   *model.EnvironmentRow
	settings      []*setting
	applications  []string
	byApplication map[string][]*setting
}

type setting struct {
	model.Setting
	owner sitedir.Declaration
	node  *yamldoc.Node
	row   *model.SettingRow // with a stand-in for a value that only the server knows
	doubt doubt

	written    *model.SettingRow // without a stand-in for its references or its source
	unknownKey string            // a key that it refers to, and that the site doesn't set
}

func newChecker(ctx context.Context, tree *sitedir.Site) *checker {
	c := &checker{
		ctx:   ctx,
		rows:  state.NewStatic(),
		org:   &model.OrganizationRow{ID: model.NewID(), Name: cmp.Or(tree.Organization, sampleName)},
		byKey: map[string][]*setting{},
		byRow: map[*model.SettingRow]*setting{},
	}

	c.rows.Add(c.org)
	environments := map[*site.Object]*model.EnvironmentRow{}
	hosts := map[*site.Object]*host{}
	for _, d := range tree.Declarations {
		switch d.Type.Name {
		case "organization":
			c.addSettings(d, lookup.OwnerOf(c.org))
		case "environment":
			environments[d.Object] = c.addEnvironment(d.Name)
			c.addSettings(d, lookup.OwnerOf(environments[d.Object]))
		case "role":
			c.addRole(d)
		case "host":
			hosts[d.Object] = c.addHost(d, environments[d.Owner])
		case "context": // an application on a host
			h := hosts[d.Owner]
			h.applications = append(h.applications, d.Name)
			h.byApplication[d.Name] = c.addSettings(d, c.newOwner(model.LevelContext))
		case "application":
			c.addApplication(d)
		case "hostgroup":
			c.addSettings(d, c.newOwner(model.LevelHostgroup))
		default:
			c.others = append(c.others, d)
		}
	}

	c.linkReferences()
	return c
}

// newOwner returns an owner that no host inherits from. Samples copy its settings if they need them.
func (c *checker) newOwner(level model.Level) model.Owner {
	return model.Owner{Level: level, OrgID: c.org.ID, ID: model.NewID()}
}

// decodeField returns a field of an object's document, or the zero value if it is invalid, which ReadSite has reported.
func decodeField[T any](d sitedir.Declaration, key string) (value T) {
	_ = json.Unmarshal(model.ToJSON(d.Doc.Get(key)), &value)
	return value
}

func (c *checker) addEnvironment(name string) *model.EnvironmentRow {
	row := &model.EnvironmentRow{Object: model.NewObject(c.org.ID, c.org.ID, name)}
	c.rows.Add(row)
	c.environments = append(c.environments, row)
	return row
}

func (c *checker) addRole(d sitedir.Declaration) {
	r := &role{Declaration: d, applications: decodeField[[]string](d, "applications")}
	r.row = &model.RoleRow{
		Object:   model.NewObject(c.org.ID, c.org.ID, d.Name),
		Selector: decodeField[string](d, "q"),
		Priority: decodeField[int](d, "priority"),
	}

	if parsed, err := selector.Parse(r.row.Selector); err == nil && r.row.Selector != "" {
		r.selector = parsed
	}

	r.settings = c.addSettings(d, lookup.OwnerOf(r.row))
	r.row.Assigned = r.selector != nil && len(r.applications)+len(r.settings) > 0
	c.rows.Add(r.row)
	c.roles = append(c.roles, r)
}

func (c *checker) addHost(d sitedir.Declaration, environment *model.EnvironmentRow) *host {
	h := &host{Declaration: d, environment: environment, byApplication: map[string][]*setting{}}
	h.row = &model.HostRow{
		Object: model.NewObject(c.org.ID, environment.ID, d.Name),
		Labels: decodeField[model.Labels](d, "labels"),
	}

	c.rows.Add(h.row)
	h.settings = c.addSettings(d, lookup.OwnerOf(h.row))
	c.hosts = append(c.hosts, h)
	return h
}

func (c *checker) addApplication(d sitedir.Declaration) {
	app := &application{Declaration: d, keys: appyaml.Keys(d.Node)}
	c.applications = append(c.applications, app)
	if d.IsBroken {
		return
	}

	doc, err := appformat.Decode(model.ToJSON(d.Doc))
	if err != nil {
		return // ReadSite has reported it
	}

	app.row = &model.ApplicationRow{Document: doc}
	app.row.Object = model.NewObject(c.org.ID, c.org.ID, d.Name)
	app.row.Files = map[string]model.FileState{}
	for name, content := range app.contents() {
		app.row.Files[name] = model.FileState{Content: c.rows.AddContent(content)}
	}

	app.row.Manifests = map[string]model.FileState{}
	for name, tree := range d.Trees {
		app.row.Manifests[name] = model.FileState{Content: c.rows.AddContent(model.ToJSON(tree.Entries))}
		for _, content := range tree.Contents {
			c.rows.AddContent(content)
		}

		app.row.ExpandTree(app.row.Document.Tree(name), tree.Entries)
	}

	c.rows.Add(app.row)
}

// contents returns the contents of the application's files by name.
func (app *application) contents() map[string][]byte {
	contents := map[string][]byte{}
	for _, f := range app.row.Document.Files {
		if content, ok := app.Contents[archive.FilesDir+"/"+f.Name]; ok {
			contents[f.Name] = content
		}
	}

	return contents
}

// application returns an application by name, or nil.
func (c *checker) application(name string) *application {
	if i := slices.IndexFunc(c.applications, func(app *application) bool { return app.Name == name }); i >= 0 {
		return c.applications[i]
	}

	return nil
}

func (c *checker) addSettings(d sitedir.Declaration, owner model.Owner) []*setting {
	var added []*setting
	for _, doc := range decodeField[[]model.Setting](d, "settings") {
		s := &setting{
			Setting: doc,
			owner:   d,
			node:    d.Node.Get("settings").Fields[doc.Key],
			row:     &model.SettingRow{Owner: owner, Name: doc.Key, Value: doc.Value, Schema: doc.Schema},
		}
		s.row.Add = doc.IsAddition()
		s.written = writtenRow(owner, doc)
		s.useStandIn()
		c.rows.Add(s.row)
		c.byKey[s.row.BaseKey()] = append(c.byKey[s.row.BaseKey()], s)
		c.byRow[s.row] = s
		added = append(added, s)
	}

	c.settings = append(c.settings, added...)
	return added
}

// writtenRow returns a setting as the site declares it. A secret has a mask as its value.
func writtenRow(owner model.Owner, doc model.Setting) *model.SettingRow {
	row := &model.SettingRow{
		Owner:     owner,
		Name:      doc.Key,
		Value:     doc.Value,
		Link:      doc.Link,
		Property:  doc.Property,
		Schema:    doc.Schema,
		Add:       doc.IsAddition(),
		Hosts:     doc.Hosts,
		PublicKey: doc.PublicKey,
		Sealed:    doc.Sealed,
	}

	row.References, _ = model.ReferencedKeys(doc.Value) // ReadSite has reported errors
	return row
}
