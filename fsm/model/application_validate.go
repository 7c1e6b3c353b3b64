package model

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Validate checks the whole application. It returns a TooLarge error if the application exceeds MaxFiles or MaxEntries,
// and otherwise an Invalid error with one message per problem.
//
// Any string may be a template. Until the application has been expanded for a host, Validate checks only what doesn't
// depend on a host. Expand validates each host's result again.
func (a *Application) Validate() error {
	files := len(a.Files)
	for _, t := range a.Trees {
		files += len(t.files) + max(len(t.directories)-1, 0) // without the top directory
	}

	if files > MaxFiles {
		return Errorf(TooLarge, "application %q would have %d files, counting all entries of its trees, "+
			"but the maximum is %d: move some to another application", a.Name, files, MaxFiles)
	}

	if len(a.Entries) > MaxEntries {
		return Errorf(TooLarge, "application %q lists %d resources, but the maximum is %d: move some to another application",
			a.Name, len(a.Entries), MaxEntries)
	}

	var c checker
	a.validateReactions(&c)
	a.validatePlaybooks(&c)
	for i := range a.Trees {
		c.within(ItemPath("trees", i), func() {
			a.Trees[i].checkLinks(&c)
			a.Trees[i].checkPatternCost(&c)
		})
	}

	c.checkAt("name", CheckName("application", a.Name))
	a.validateRequirements(&c)
	if a.IsTemplate() {
		a.validateTemplate(&c)
		return c.err()
	}

	paths := map[any]string{}
	for _, p := range a.parts() {
		paths[p.value] = p.place()
		if field := untypedField(p.value); field != "" {
			c.failField(p.place()+"."+field, "the fields of this application cannot be templates: specify the value")
		}
	}

	// Handling holds the options that the application and each of its resources can set, such as the drift rule.
	c.handling("application", a.Name, a.Handling)
	declared := *a
	declared.Trees = nil // trees are validated below, because their files have different naming rules
	for _, r := range declared.Resources() {
		c.within(paths[r], func() {
			r.validate(&c)
			c.handling(r.Ref().Type, r.Ref().Name, r.Handled())
		})
	}

	for i := range a.Trees {
		c.within(ItemPath("trees", i), func() {
			a.Trees[i].validate(&c)
			c.handling("tree", a.Trees[i].Name, a.Trees[i].Handling)
		})
	}

	a.validateMemberships(&c)

	// Entries are the resources in the generic "resources" list.
	a.validateEntries(&c)
	c.parameters(a.Parameters)
	for i := range a.Handlers {
		c.within(ItemPath("handlers", i), func() { a.validateHandler(&c, i) })
	}

	return c.err()
}

// checker collects validation errors, so that users see all problems together. It also detects duplicate names. The
// zero value is ready to use.
type checker struct {
	messages []string
	paths    []string // see Error.Paths
	seen     map[[2]string]bool
}

func (c *checker) fail(format string, args ...any) { c.failAt("", format, args...) }

// failAt reports a problem with the field at path.
func (c *checker) failAt(path, format string, args ...any) {
	c.messages = append(c.messages, fmt.Sprintf(format, args...))
	c.paths = append(c.paths, path)
}

// failField is like failAt, and starts the message with the path.
func (c *checker) failField(path, format string, args ...any) {
	c.failAt(path, "%s: %s", path, fmt.Sprintf(format, args...))
}

// within calls validate, which checks the value at path and reports paths relative to that value.
func (c *checker) within(path string, validate func()) {
	start := len(c.paths)
	validate()
	for i := start; i < len(c.paths); i++ {
		c.paths[i] = joinPath(path, c.paths[i])
	}
}

func (c *checker) check(err error) {
	if err != nil {
		c.failAt(FieldAtFault(err), "%v", err)
	}
}

// checkAt reports err, if there is one, as a problem with the value at path.
func (c *checker) checkAt(path string, err error) { c.check(InField(path, err)) }

// unique reports a problem at path if it was called with the same what and value before. what names the kind of value,
// such as "file name".
func (c *checker) unique(path, what, value string) {
	if c.seen == nil {
		c.seen = map[[2]string]bool{}
	}

	if k := [2]string{what, value}; c.seen[k] {
		c.failAt(path, "%s %q is given twice: keep one", what, value)
	} else {
		c.seen[k] = true
	}
}

func (s *Service) validate(c *checker) {
	c.attributes("service", s.Name, &s.Service)
	c.unique("name", "service", s.Name)

	// Before the expansion, the state may be a template.
	if s.binding.Expanded && s.HasHealthRule() && s.Runs() == nil {
		c.failAt("health",
			"service %s: health and startTimeout need enabled or running: set them where the service is managed", s.Name)
	}
}

func (f *File) validate(c *checker) {
	c.check(f.Validate())
	if f.Ensure != "" && f.Ensure != "present" && f.Ensure != Absent {
		c.failAt("ensure", "file %q: ensure is %.40q: use present or absent", f.Name, f.Ensure)
	}

	c.place("file", f.Name, f.Place)
	c.validator(f)
	c.unique("name", "file name", f.Name)
	c.unique("path", "path", f.Path)
}

func (d *Directory) validate(c *checker) {
	c.attributes("directory", d.Name, &d.Directory)
	c.check(checkPath("directory", d.Name, d.Path))
	c.place("directory", d.Name, d.Place)
	c.unique("name", "directory name", d.Name)
	c.unique("path", "path", path.Clean(d.Path))
}

// attributes validates the name and the attributes of a resource. kind names the resource type.
func (c *checker) attributes(kind, name string, attributes resourcetype.Validator) {
	if err := CheckName(kind, name); err != nil {
		c.checkAt("name", err)
	} else if err := resourcetype.Validate(name, attributes); err != nil {
		// A rule that is about no attribute is about the name.
		c.failAt(cmp.Or(FieldAtFault(err), "name"), "%s %.80q: %v", kind, name, err)
	}
}

func (u *UserResource) validate(c *checker) {
	c.attributes("user", u.Name, &u.User)
	c.unique("name", "user", u.Name)
}

func (g *GroupResource) validate(c *checker) {
	c.attributes("group", g.Name, &g.Group)
	c.unique("name", "group", g.Name)
}

func (r *Repository) validate(c *checker) {
	c.attributes("repository", r.Name, &r.Repository)
	c.unique("name", "repository", r.Name)
}

// systemName checks a name that ends up in commands and system files. It must start with a letter, digit or underscore,
// and may also contain the characters + - and dot.
func (c *checker) systemName(kind, name string) {
	if name == "" {
		c.fail("%s: name is missing: specify one", kind)
		return
	}

	for i, r := range name {
		isWordCharacter := isASCIIAlphanumeric(r) || r == '_'
		if !isWordCharacter && (i == 0 || !strings.ContainsRune("+-.", r)) {
			c.fail("%s: name %q cannot contain %q there: use letters, digits and + - . _", kind, name, r)
			return
		}
	}
}

// Validate returns an Invalid error for a file that cannot be written.
func (f *File) Validate() error {
	if strings.HasSuffix(f.Path, "/") {
		return InvalidAt("path", "file %q: path is %q, which is a directory: name the file in it", f.Name, f.Path)
	}

	return checkFileFields("file", f.Name, f.Path, f.Mode, f.Owner, f.Group)
}

// checkFileFields validates the name, path, mode, owner and group of a file or tree, and returns an Invalid
// error for the first problem. kind names the type of resource in messages. Mode, owner and group may be empty.
func checkFileFields(kind, name, filePath, mode, owner, group string) error {
	if err := CheckName(kind, name); err != nil {
		return InField("name", err)
	}

	if err := checkPath(kind, name, filePath); err != nil {
		return err
	}

	if err := resourcetype.CheckOwnership(owner, group, mode); err != nil {
		return InvalidAt(FieldAtFault(err), "%s %q: %v", kind, name, err)
	}

	return nil
}

// checkPath returns an Invalid error unless where is a clean absolute path that Linux accepts. A trailing slash is
// allowed. kind and name identify the resource in messages.
func checkPath(kind, name, where string) error {
	switch {
	case where == "":
		return InvalidAt("path", "%s %q: path is missing: specify an absolute path", kind, name)
	case where == "/":
		return InvalidAt("path", "%s %q: path is /, which is the machine itself: name something below it", kind, name)
	case !path.IsAbs(where):
		return InvalidAt("path", "%s %q: path is %q: it must be absolute, beginning with /", kind, name, where)
	case path.Clean(where) != where && path.Clean(where)+"/" != where:
		return InvalidAt("path", "%s %q: path is %q: write it without . .. and double slashes, as %s",
			kind, name, where, path.Clean(where))
	case len(where) > 4095 || slices.ContainsFunc(strings.Split(where, "/"), func(part string) bool {
		return len(part) > maxName
	}):
		return InvalidAt("path", "%s %q: path is too long: Linux allows 4095 bytes, and %d between two slashes",
			kind, name, maxName)
	case strings.ContainsAny(where, "\x00\n"):
		return InvalidAt("path", "%s %q: path contains a line end or a zero byte: remove it", kind, name)
	}

	return nil
}

// maxParameters limits the parameters of an object, because several checks compare each of them with all others.
const maxParameters = 2000

func (c *checker) parameters(parameters []Parameter) {
	if len(parameters) > maxParameters {
		c.failAt("parameters", "there are %d parameters, but the maximum is %d: combine some into a list or an object",
			len(parameters), maxParameters)
		return
	}

	for i := range parameters {
		p := &parameters[i]
		c.within(ItemPath("parameters", i), func() {
			c.check(p.Validate())
			c.unique("name", "parameter name", p.Name)
			c.unique("key", "parameter key", p.Key)
		})
	}
}

// Validate returns an Invalid error for a parameter without name or key, or with an invalid schema.
func (p *Parameter) Validate() error {
	if err := CheckName("parameter", p.Name); err != nil {
		return InField("name", err)
	}

	if err := checkKey("parameter", p.Key); err != nil {
		return InField("key", err)
	}

	if _, err := ParseSchema(p.Schema); err != nil {
		return InvalidAt("schema", "parameter %q: %v", p.Name, err)
	}

	return InField("generate", p.validateGenerate())
}

func (a *Application) validateHandler(c *checker, i int) {
	h := &a.Handlers[i]
	label := Errorf(Invalid, "handler %d", i+1).Error()
	if h.Name != "" {
		label = Errorf(Invalid, "handler %q", h.Name).Error()
		c.checkAt("name", CheckName("handler", h.Name))
		c.unique("name", "handler name", h.Name)
	}

	c.risky(label, h.Risky)
	for _, on := range h.On {
		if on == "" {
			c.failAt("on", "%s: on contains an empty string: name a setting key, _install or _uninstall", label)
		}
	}

	for j, do := range h.Do {
		c.within(ItemPath("do", j), func() { a.validateAction(c, label, do) })
	}
}

// validateAction checks one action of a handler (a reaction to changes, such as restarting a service), and reports
// problems to c. The action must be known, must suit the kind of its target, and the application must declare that
// target. label identifies the handler in messages.
func (a *Application) validateAction(c *checker, label string, do Action) {
	kind, name, ok := do.Target()
	if !ok {
		c.fail("%s: resource is %q: write file://NAME or service://NAME, or tree://NAME for a whole tree, "+
			"or resource://COLLECTION/NAME", label, do.Resource)
		return
	}

	// The kinds of targets that each action accepts. The phrases serve both the check and the error message.
	allowed := map[string]string{
		"execute": "file or command",
		"update":  "file, tree, resource or service",
		"restart": "service",
		"reload":  "service",
	}

	// A tree is a whole directory of files. A file in it is named TREE/PATH.
	tree, inTree := TreeOf(name)
	targets, known := allowed[do.Action]
	executesCommand := do.Action == "execute" && strings.HasPrefix(do.Resource, "resource://commands/")
	switch {
	case !known:
		c.fail("%s: action is %q: use execute, update, restart or reload", label, do.Action)
	case !strings.Contains(targets, kind) && !executesCommand:
		c.fail("%s: action %s goes with a %s, not with %s", label, do.Action, targets, do.Resource)
	case kind == "resource" && a.Entry(name) == nil:
		c.fail("%s names the resource %q, which the application does not have: write resource://COLLECTION/NAME", label, name)
	case kind == "tree" && a.Tree(name) == nil:
		c.fail("%s names the tree %q, which the application does not have: add the tree or correct the name", label, name)
	case kind == "file" && inTree && a.Tree(tree) != nil: // the file may be uploaded later
	case kind == "file" && a.File(name) == nil:
		c.fail("%s names the file %q, which the application does not have: add the file or correct the name", label, name)
	case kind == "file" && do.Action == "execute" && a.File(name).Ensure == Absent:
		c.fail("%s executes the file %q, which is absent: remove the action, or use when", label, name)
	case kind == "service" && a.Service(name) == nil:
		c.fail("%s names the service %q, which the application does not have: "+
			"add it to services, with enabled: null if another application runs it, or correct the name", label, name)
	}
}
