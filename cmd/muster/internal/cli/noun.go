package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// noun describes a type of object, and declares its standard subcommands: list, show, create, edit and delete.
type noun struct {
	model.Type
	word     string // what people call one object, such as "API key"
	argument string // the placeholder of its name in usage lines
	columns  []output.Column
	waits    waiting // of edit and delete

	fields []fieldFlag
	// flags adds other flags of create and edit, which complete copies into the document. verb is "create" or "update".
	// Both may be nil.
	flags    func(f *pflag.FlagSet)
	complete func(s *session, doc map[string]any, verb string) error
}

// fieldFlag is a flag of create and edit that sets one field of the object's document.
type fieldFlag struct {
	name, field, help string
	short             string // one letter, or ""
	list              bool   // it may be repeated, and the field is a list of strings
	boolean           bool   // the field is true or false
	createOnly        bool
}

func descriptionField() fieldFlag {
	return fieldFlag{name: "description", field: "description", help: "`TEXT` that describes its purpose"}
}

func driftField() fieldFlag {
	return fieldFlag{name: "drift", field: "drift", help: "drift `MODE`: report, enforce or report-only; see " +
		"muster drift mode --help"}
}

// typeNamed returns one of the model's types, which must exist.
func typeNamed(name string) model.Type {
	t, _ := model.TypeNamed(name)
	return t
}

// one returns what the help calls one object, with its article.
func (n noun) one() string {
	if strings.ContainsAny(n.word[:1], "aeioA") {
		return "an " + n.word
	}

	return "a " + n.word
}

func (n noun) list() command {
	return command{use: "list", short: "List the " + n.word + "s", route: n.Route + ".list", list: true,
		columns: n.columns}
}

func (n noun) show() command {
	return command{use: "show " + n.argument, short: "Show " + n.one(), route: n.Route + ".show", columns: n.columns}
}

func (n noun) create() command {
	return command{
		use:   "create [" + n.argument + "]",
		short: "Create " + n.one(),
		route: n.Route + ".create",
		extra: 1,
		run:   n.createObject,
		flags: func(f *pflag.FlagSet) {
			f.StringP("file", "f", "", "read the definition from this YAML or JSON `FILE`; - reads standard input")
			n.addFlags(f, true)
		},
	}
}

// createFrom returns the variant of create that copies another object.
func (n noun) createFrom() command {
	return command{
		when:  "from",
		use:   "create " + n.argument,
		route: n.Route + ".clone",
		flags: func(f *pflag.FlagSet) {
			f.String("from", "", "create it as a copy of the "+n.word+" with this `NAME`")
		},
		columns: n.columns,
		request: func(s *session, op *client.Op) error {
			op.Params[n.Param] = s.text("from")
			op.Query.Set("name", s.args[0])
			return nil
		},
		send: func(s *session, op client.Op) error {
			doc, err := receive[json.RawMessage](s, op)
			if err != nil {
				return err
			}

			return n.printCopy(s, doc)
		},
	}
}

// printCopy prints the object that create --from has made.
func (n noun) printCopy(s *session, doc json.RawMessage) error {
	s.reported = true
	if s.out.IsTabular() {
		s.note("%s", output.OneLine(fmt.Sprintf("Created %s %s from %s",
			n.word, output.Field(output.Parse(doc), n.NameField), s.text("from"))))
	}

	return s.out.PrintOne(doc, n.columns)
}

func (n noun) edit() command {
	return command{
		use:     "edit [" + n.argument + "]",
		short:   "Change " + n.one() + " with flags, from a file or in an editor",
		long:    editHelp,
		route:   n.Route + ".update",
		run:     n.editObject,
		waits:   n.waits,
		secrets: routeNamed(n.Route+".show", "").MasksSecrets(),
		flags: func(f *pflag.FlagSet) {
			f.StringP("file", "f", "", "replace the whole definition with this YAML or JSON `FILE`; - reads standard input")
			n.addFlags(f, false)
		},
	}
}

// editSwitch returns a variant of edit for a Boolean flag whose values have routes of their own, such as "lock" and
// "unlock".
func (n noun) editSwitch(flag, help, on, off string) command {
	return command{
		when:  flag,
		use:   "edit " + n.argument,
		route: n.Route + "." + on,
		flags: func(f *pflag.FlagSet) { f.Bool(flag, false, help) },
		run: func(s *session) error {
			s.verb = off
			if s.on(flag) {
				s.verb = on
			}

			return command{route: n.Route + "." + s.verb}.call(s)
		},
	}
}

// editLocked returns the variant of edit that locks and unlocks an object.
func (n noun) editLocked() command {
	return n.editSwitch("locked", "lock it against changes; --locked=false unlocks it", "lock", "unlock")
}

func (n noun) delete() command {
	return command{use: "delete " + n.argument, short: "Delete " + n.one(), route: n.Route + ".delete", waits: n.waits}
}

// addFlags adds the flags that create and edit share.
func (n noun) addFlags(f *pflag.FlagSet, isCreate bool) {
	for _, flag := range n.fields {
		switch {
		case flag.createOnly && !isCreate:
			continue
		case flag.list:
			f.StringSlice(flag.name, nil, flag.help)
		case flag.boolean:
			f.Bool(flag.name, false, flag.help)
		default:
			f.StringP(flag.name, flag.short, "", flag.help)
		}

		mayBeEmpty(f, flag.name)
		if k := syntax.KindWhere(func(k syntax.Kind) bool { return k.Flag == flag.name }); k.Name != "" {
			annotate(f, namesKind, k.Param, flag.name)
		}
	}

	if n.flags != nil {
		n.flags(f)
	}
}

// createObject creates an object and prints it. Its document comes from --file, flags override the fields, and the
// argument is its name.
func (n noun) createObject(s *session) error {
	doc, err := n.document(s, "create")
	if err != nil {
		return err
	}

	if err := s.addDriverAndSettings(doc); err != nil {
		return err
	}

	if len(s.args) == 1 {
		doc[n.NameField] = s.args[0]
	}

	// The name is required, although it is not part of the path.
	if _, err := n.objectPath(s, doc); err != nil {
		return err
	}

	op := client.Op{Name: n.Route + ".create", Body: doc}
	if err := s.fill(&op, nil); err != nil {
		return err
	}

	return command{columns: n.columns}.print(s, op)
}

// editObject changes the fields that flags specify, replaces the object with --file, or else opens an editor.
func (n noun) editObject(s *session) error {
	doc, err := n.document(s, "update")
	if err != nil {
		return err
	}

	if s.args, err = n.editedPath(s, doc); err != nil {
		return err
	}

	if len(doc) == 0 && s.text("file") == "" {
		return n.editInEditor(s)
	}

	op := client.Op{Name: n.Route + ".update", Body: doc}
	if err := s.fill(&op, s.args); err != nil {
		return err
	}

	if err := s.checkKeepsFormat(op); err != nil {
		return err
	}

	if s.text("file") != "" {
		err = n.resetMissingFields(s, op, doc)
	} else if n.Name != "application" { // ComodIT's format may have any fields
		err = n.checkReplacesKnownFields(s, op, doc)
	}

	if err != nil {
		return err
	}

	// The file of an application also updates its files and parameters.
	if n.Name == "application" && s.text("file") != "" {
		op.Query = withParam(op.Query, "parts")
	}

	return command{columns: n.columns}.print(s, op)
}

// editedPath is like objectPath, but an organization defaults to the current one.
func (n noun) editedPath(s *session, doc map[string]any) ([]string, error) {
	if n.Name == "organization" && len(s.args) == 0 && doc[n.NameField] == nil {
		org, err := s.organization()
		return []string{org}, err
	}

	return n.objectPath(s, doc)
}

// resetMissingFields makes an update replace the object, although the server keeps the fields that a request omits. It
// adds an empty value to doc for each field that doc lacks and the object has. Applications are exempt, because their
// format says what a missing field means.
func (n noun) resetMissingFields(s *session, update client.Op, doc map[string]any) error {
	if n.Name == "application" {
		return nil
	}

	current, err := n.currentFields(s, update)
	if err != nil {
		return err
	}

	for _, f := range reflect.VisibleFields(reflect.TypeOf(n.New()).Elem()) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		_, isInDoc := doc[name]
		isFixed := name == n.NameField || f.Tag.Get("readonly")+f.Tag.Get("createonly") != ""
		if isInDoc || isFixed || current[name] == nil || slices.Contains(n.uneditable(), name) {
			continue
		}

		if empty := emptyValue(f.Type); !bytes.Equal(current[name], empty) {
			doc[name] = empty
		}
	}

	return nil
}

// checkReplacesKnownFields returns an error if an update would replace a field that has parts from a newer version.
func (n noun) checkReplacesKnownFields(s *session, update client.Op, doc map[string]any) error {
	current, err := n.currentFields(s, update)
	if err != nil {
		return err
	}

	maps.DeleteFunc(current, func(name string, _ json.RawMessage) bool { return doc[name] == nil })
	return checkKnown("the "+n.Name, reflect.TypeOf(n.New()), model.ToJSON(current))
}

// currentFields returns the fields of the object that an update changes, with its secrets masked.
func (n noun) currentFields(s *session, update client.Op) (fields map[string]json.RawMessage, err error) {
	show := client.Op{Name: n.Route + ".show", Params: update.Params, Query: withParam(nil, "obfuscate")}
	err = s.cl.Direct().Call(s.ctx, show, &fields)
	return fields, err
}

// emptyValue returns the JSON value that resets a field of a type.
func emptyValue(t reflect.Type) json.RawMessage {
	switch {
	case t == reflect.TypeFor[json.RawMessage]():
	case t.Kind() == reflect.Slice:
		return json.RawMessage("[]")
	case t.Kind() == reflect.Map:
		return json.RawMessage("{}")
	}

	return model.ToJSON(reflect.Zero(t).Interface())
}

// objectPath returns the last path parameters of an object: the arguments, or else the name in its document.
func (n noun) objectPath(s *session, doc map[string]any) ([]string, error) {
	path := s.args
	if len(path) == 0 {
		name, _ := doc[n.NameField].(string)
		path = []string{name}
	}

	if path[0] == "" {
		return nil, usagef("%s needs %s, as an argument or in the file", s.cmd.CommandPath(), n.argument)
	}

	return path, nil
}

// withParam sets the parameter name to "true" in query, which may be nil, and returns the query.
func withParam(query url.Values, name string) url.Values {
	if query == nil {
		query = url.Values{}
	}

	query.Set(name, "true")
	return query
}

// document returns the request body for the verb "create" or "update": the document in --file, with its fields
// overridden by the flags that the user passed.
func (n noun) document(s *session, verb string) (map[string]any, error) {
	doc, err := s.readDocument(n.Route + "." + verb)
	if err != nil {
		return nil, err
	}

	for _, f := range n.fields {
		switch {
		case !s.cmd.Flags().Changed(f.name), f.createOnly && verb != "create":
		case f.list:
			doc[f.field] = s.list(f.name)
		case f.boolean:
			doc[f.field] = s.on(f.name)
		default:
			doc[f.field] = s.text(f.name)
		}
	}

	if n.complete != nil {
		err = n.complete(s, doc, verb)
	}

	return doc, err
}

// readDocument reads the JSON or YAML object in --file, as the request body for the named route. Without the flag, it
// returns an empty map. It returns a usage error if the document has fields that the route would ignore, or if it would
// create an object with a masked placeholder instead of a real secret.
func (s *session) readDocument(route string) (map[string]any, error) {
	path := s.text("file")
	if path == "" {
		return map[string]any{}, nil
	}

	text, err := s.readInput(path)
	if err != nil {
		return nil, err
	}

	decode := decodeDocument
	if strings.HasPrefix(route, "applications.") {
		decode = s.decodeApplication
	}

	doc, err := decode(path, text)
	if err != nil {
		return nil, err
	}

	target := routeNamed(route, "")
	if unused := model.UnusedParts(target.Body.Type, model.ToJSON(doc)); unused != nil {
		return nil, usagef("%s: %s", path, strings.Join(unused, "; "))
	}

	// In an update, a mask is fine: it means that the stored secret stays unchanged.
	if masked := archive.MaskedFields("", doc); masked != nil && !target.IsUpdate() {
		return nil, usagef("%s contains a masked secret at %s: write the real value there, or export the object again "+
			"with --show-secrets",
			path, strings.Join(masked, ", "))
	}

	return doc.Map(), nil
}

// decodeDocument decodes the JSON or YAML object in a file.
func decodeDocument(path string, text []byte) (*ordered.Object, error) {
	value, err := yamldoc.DecodeText(text)
	if err != nil {
		return nil, usagef("%s: %s", path, err)
	}

	doc, ok := value.(*ordered.Object)
	if !ok {
		return nil, usagef("%s must contain one YAML or JSON object, such as \"name: web\": see muster help fields", path)
	}

	return doc, nil
}

// nameFieldOf returns the field with an object's name. route is the prefix of the names of the object's routes.
func nameFieldOf(route string) string {
	for _, t := range model.Types() {
		if t.Route == route {
			return t.NameField
		}
	}

	others := map[string]string{"settings": "key", "machines": "id", "enrolltokens": "id", "invitations": "uuid"}
	return cmp.Or(others[route], "name")
}
