package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/mattn/go-runewidth"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
)

// noteWritten confirms a successful request on standard error, as in "Created host web1 of environment Dev". The
// sentence is derived from the command's name and the route. If the work happens later, it says "Requested" instead.
// answer is the response body, or nil.
func (c command) noteWritten(s *session, op client.Op, answer []byte) {
	if c.waits == waitsForHost && s.isWaiting && s.rollout.HasChanges() {
		s.isDescribedByRollout = true
		return
	}

	later := c.waits == waitsForHost || c.waits == waitsItself // the work happens after the request returns
	route := routeNamed(op.Name, op.Level)
	verb, _, _ := strings.Cut(s.verb, "-")
	var doc struct {
		OrderNum                  *int
		Description               string
		Done                      bool
		Name, Key, Username, UUID string
	}

	_ = json.Unmarshal(answer, &doc) // some responses are strings
	name := cmp.Or(doc.Name, doc.Key, doc.Username, doc.UUID)

	// A last argument that is not in the path is the name of the object that was created.
	if n := len(s.args); n > 0 && !slices.Contains(slices.Collect(maps.Values(op.Params)), s.args[n-1]) {
		name = s.args[n-1]
	}

	object := objectOf(route, op.Params, name)
	text := pastTense(verb) + " " + object
	verb = cmp.Or(map[string]string{"off": "turn off", "image": "create an image of"}[verb], verb)
	switch {
	// The response is a change that was queued for the host's agent.
	case later && doc.OrderNum != nil:
		host := objectOf(routeNamed("hosts.show", ""), op.Params, "")
		text = fmt.Sprintf("change %d of %s: %s", *doc.OrderNum, host, doc.Description)
	case later && doc.Done:
		text = "nothing to change: " + verb + " " + object
		// The command has already waited for the work to finish.
	case c.waits == waitsItself && s.isWaiting:
		text = "done: " + verb + " " + object
	case later || route.Status == http.StatusAccepted || verb == "destroy":
		text = "requested: " + verb + " " + object
	}

	s.note("%s", output.OneLine(capitalize(text)))
}

func capitalize(text string) string {
	if text == "" {
		return ""
	}

	return strings.ToUpper(text[:1]) + text[1:]
}

// editable has the fields of an object that a user can change, with secrets masked.
type editable map[string]any

// readEditable reads the object that op updates. It returns nil if op is not an update, or if the object cannot be
// read, which the update itself then reports.
func (s *session) readEditable(op client.Op) editable {
	prefix, isUpdate := strings.CutSuffix(op.Name, ".update")
	if !isUpdate {
		return nil
	}

	show := routeNamed(prefix+".show", op.Level)
	update := routeNamed(op.Name, op.Level)
	takesObject := update.Body.Type != nil && update.Body.Type.Kind() == reflect.Struct
	if show.Pattern != update.Pattern || !takesObject {
		return nil
	}

	var doc json.RawMessage
	read := client.Op{Name: show.Name, Level: show.Level, Params: op.Params, Query: withParam(nil, "obfuscate")}
	if err := s.cl.Call(s.ctx, read, &doc); err != nil {
		return nil
	}

	all, _ := output.Parse(doc).(map[string]any)
	fields := editable{}
	for _, f := range reflect.VisibleFields(update.Body.Type) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Tag.Get("readonly") == "" && name != "version" && all[name] != nil {
			fields[name] = all[name]
		}
	}

	if prefix == "applications" {
		appformat.Show(fields)
	}

	return fields
}

// editedFields returns the names of the fields that differ, in alphabetical order.
func editedFields(before, after editable) []string {
	names := model.Union(slices.Collect(maps.Keys(before)), slices.Collect(maps.Keys(after)))
	return slices.DeleteFunc(names, func(name string) bool { return reflect.DeepEqual(before[name], after[name]) })
}

// noteEdits prints the old and the new value of each field that an update has changed.
func (s *session) noteEdits(op client.Op, before editable) {
	if before == nil {
		return
	}

	after := s.readEditable(op)
	if after == nil { // the object was renamed or moved
		return
	}

	const maxWidth = 60
	cellOf := func(fields editable, name string) string {
		return runewidth.Truncate(cmp.Or(output.Field(map[string]any(fields), name), noSetting), maxWidth, "…")
	}

	for _, name := range editedFields(before, after) {
		change := cellOf(before, name) + " -> " + cellOf(after, name)
		if cellOf(before, name) == cellOf(after, name) { // a cell has only the names in a list
			change = "changed"
		}

		s.note("  %s", output.OneLine(name+": "+change))
	}
}

// objectOf describes the object of a route in words, such as "file motd of application web", by reading the route's
// path from the end. It names the organization only if that is the object. name is used for an object that is being
// created, whose name is not in the path.
func objectOf(route spec.Route, params map[string]string, name string) string {
	return cmp.Or(strings.Join(objectParts(route, params, name), " of "), "account")
}

// objectParts returns the object of a route and then its owners, as objectOf names them.
func objectParts(route spec.Route, params map[string]string, name string) []string {
	displayNames := map[string]string{
		"instance":     "machine",
		"machine":      "machine",
		"platform":     "platform",
		"distribution": "distribution",
		"totp":         "one-time codes",
		"compliance":   "drift",
		"drift":        "drift",
	}

	var parts []string
	path := strings.Split(strings.Trim(strings.ReplaceAll(route.Pattern, "{type}", params["type"]), "/"), "/")
	for i := 0; i < len(path); i++ {
		word := path[i]
		last := i+1 == len(path)
		switch {
		case !last && strings.HasPrefix(path[i+1], "{"):
			// A collection followed by a placeholder, such as hosts/{host}, names one object.
			i++
			parts = append(parts, singular(word)+" "+params[strings.Trim(path[i], "{}.")])
		case last && route.Method == spec.POST && route.Status == http.StatusCreated &&
			displayNames[word] != "machine" && word != "properties":
			// The request creates an object in this collection.
			parts = append(parts, strings.TrimSpace(singular(word)+" "+name))
		case displayNames[word] != "":
			parts = append(parts, displayNames[word])
			// The last two cases keep a final word that names a thing. They skip words that name an action, such as "lock" or
			// one that starts with an underscore, because the caller supplies the verb.
		case last && route.Method == spec.POST && word != "lock" &&
			word != "unlock" && word != "properties" && word[0] != '_':
			parts = append(parts, singular(word))
		case last && route.Method != spec.POST && word[0] != '_':
			parts = append(parts, word)
		}
	}

	if len(parts) > 1 && params["org"] != "" {
		parts = parts[1:] // the organization
	}

	slices.Reverse(parts)
	return parts
}

// singular returns the name of one object in a collection of the API.
func singular(resourceType string) string {
	if word := map[string]string{"applicationkeys": "API key", "enrolltokens": "token"}[resourceType]; word != "" {
		return word
	}

	if one, ok := strings.CutSuffix(resourceType, "ies"); ok {
		return one + "y"
	}

	if strings.HasSuffix(resourceType, "ss") {
		return resourceType
	}

	return strings.TrimSuffix(resourceType, "s")
}

// pastTense returns the phrase that confirms a command with the given verb, such as "created" for "create".
func pastTense(verb string) string {
	irregular := map[string]string{
		"set": "set", "reset": "reset", "run": "ran", "edit": "updated", "add": "updated", "remove": "updated",
		"password": "set the", "logout": "ended all",
		"off": "turned off", "begin": "prepared", "forget": "forgot", "token": "created",
		"test": "sent a test message to", "cancel": "canceled", "stop": "stopped",
		"reenroll": "revoked the keys of the",
	}

	switch {
	case irregular[verb] != "":
		return irregular[verb]
	case strings.HasSuffix(verb, "e"):
		return verb + "d"
	case strings.HasSuffix(verb, "ry"):
		return strings.TrimSuffix(verb, "y") + "ied"
	}

	return verb + "ed"
}
