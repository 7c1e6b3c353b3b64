package plan

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Renderer renders the files of one application, platform or distribution for one host. It resolves the settings once.
// All its renderings share one budget.
type Renderer struct {
	r          state.Reader
	chain      resolve.Chain
	marks      resolve.Marks
	data       *freemarker.Value
	err        error
	errSources []model.Source            // sources that err may depend on; found on first use
	timed      bool                      // true once a file has been rendered that may read the clock
	sources    map[string]model.Source   // origins of the settings that renderings have read, by key
	derived    map[string][]model.Source // settings that each computed variable depends on, by name

	see      resolve.See         // nil: nothing is masked
	compiled *compiled           // nil unless the application is expanded for each host
	defaults variables           // its defaults that apply and are templates; load replaces them by their values
	bound    model.Binding       // list item and secret field of the resource being rendered
	items    map[string]itemList // evaluated lists, by their "each" expression

	budget    *freemarker.Budget // shared by everything that is rendered
	orgID     string
	templates map[any]*parsed // see parseOnce
	read      []model.Source  // sources of all settings that renderings have read

	withheld      map[string]model.SecretRef // the secrets that don't reach the host, by key
	emptyLists    map[string]string          // the keys of empty host lists, by the keys that contain them
	unresolved    map[string]error           // why references have no value, by key
	parts         map[string][]model.Source  // additional origins of the settings with references, by key
	readVariables freemarker.Uses            // the variables that renderings have read so far

	linkErr    error // not nil if the links have no values, because of resolve.ErrLinkLimit
	entryBytes int   // total output of the templates in entries so far
}

// newRenderer returns a Renderer that masks what see hides.
func newRenderer(r revision.View, host *model.HostRow, owner model.Owner, see resolve.See) *Renderer {
	return newChainRenderer(r, host, resolve.ListedChain(r, owner), see)
}

// newChainRenderer is like newRenderer, for the values of a chain.
func newChainRenderer(r revision.View, host *model.HostRow, c resolve.Chain, see resolve.See) *Renderer {
	out, vars := resolveChain(r, host.OrgID, c, see)
	out.load(host, vars)
	return out
}

// resolveVariables returns the settings of an owner, and a Renderer that knows their sources but has no data yet.
func resolveVariables(r revision.View, owner model.Owner, see resolve.See) (*Renderer, variables) {
	return resolveChain(r, owner.OrgID, resolve.ListedChain(r, owner), see)
}

// resolveChain resolves all settings of a chain of owners (such as host, environment and organization) into template
// variables, with masks for the values that the permission check see hides. A nil see masks nothing. It also returns a
// Renderer that has no data yet. Parameter defaults that are templates are not among the variables: Renderer.load
// evaluates them.
func resolveChain(r state.Reader, orgID string, chain resolve.Chain, see resolve.See) (*Renderer, variables) {
	// Every rendering starts here and is expensive, so wait until the organization may start such work.
	budget := newBudget(r, orgID)
	renderer := &Renderer{
		r:       r,
		chain:   chain,
		marks:   resolve.NewMarks(r, orgID),
		sources: map[string]model.Source{},
		see:     see,
		budget:  budget,
		orgID:   orgID,
	}

	// Only an application whose fields are templates has computed defaults and repeated resources.
	if chain.Template() != nil {
		renderer.defaults = variables{}
		renderer.items = map[string]itemList{}
	}

	vars := map[string]json.RawMessage{}
	for _, setting := range renderer.chain.All(r) {
		if setting.Problem() != nil {
			renderer.noteUnresolved(setting)
			continue
		}

		if setting.IsWithheld && renderer.omitsWithheld(setting, see) {
			continue
		}

		renderer.noteEmptyList(setting, see)
		setting, isHidden := chain.Blindfolded(r, setting)
		if isHidden && renderer.see == nil {
			// This tells load that a default may fail only because it has read a mask.
			renderer.see = func(_ model.Owner, secret bool) bool { return !secret }
		}

		if see != nil {
			masked := renderer.noteSources(setting, see)

			// Whatever the caller may not see is masked. There is one exception, if the application is expanded (so that
			// renderer.defaults is not nil): an empty secret stays empty if the caller may see its owner's ordinary settings.
			// A template must be able to test whether an optional secret was specified, and a mask would make it look set.
			if renderer.defaults == nil || string(setting.Value) != `""` || !see.Owners(setting) {
				setting = masked
			}
		}

		if chain.IsComputed(r, setting.Key) {
			renderer.defaults[setting.Key] = setting.Value
		} else {
			vars[setting.Key] = setting.Value
		}
	}

	renderer.preparePrivateKeys(chain, vars)
	return renderer, vars
}

// rendererFor returns the Renderer for any owner on a host. It returns an Invalid error if a setting of the
// distribution cannot be rendered.
func rendererFor(
	latest state.Reader, host *model.HostRow, owner model.Owner, see resolve.See, boot Boot,
) (*Renderer, error) {
	r := revision.ViewOf(latest, host.ID)
	if owner.Level == model.LevelPlatformContext || owner.Level == model.LevelDistributionContext {
		return newMachineRenderer(r, host, owner, see, boot)
	}

	return newRenderer(r, host, owner, see), nil
}

// source returns the owner of a key's effective value, and whether the value is secret. If the value has references,
// re.parts then has its other sources.
func (re *Renderer) source(key string) model.Source {
	if _, ok := re.sources[key]; !ok {
		re.sources[key] = model.Source{}
		if e, has := re.chain.Get(re.r, key); has {
			re.noteSources(e, resolve.SeeAll)
		}
	}

	return re.sources[key]
}

// sourcesOf returns the sources of the variables that a rendering read.
func (re *Renderer) sourcesOf(read freemarker.Uses) []model.Source {
	keys := slices.Collect(maps.Keys(read.Names))
	if read.Any {
		keys = slices.AppendSeq(re.chain.Keys(re.r), maps.Keys(re.derived))
		_ = re.budget.Spend(freemarker.Cost{Steps: 4 * len(keys)}) // the next rendering checks it
	}

	var out []model.Source
	for _, key := range keys {
		sources := append([]model.Source{re.source(key)}, re.derived[key]...)
		for _, s := range append(sources, re.parts[key]...) {
			if s.Owner.ID != "" && !slices.Contains(out, s) {
				out = append(out, s)
			}
		}
	}

	return out
}

// render renders a template. It also returns the sources of the settings that the template read, even if it failed.
func (re *Renderer) render(t *freemarker.Template) (string, []model.Source, error) {
	data, sources, err := re.scope()
	if err != nil {
		return "", re.settle(sources, err), err
	}

	text, read, err := t.RenderWithUses(re.budget, data)
	err = re.checkRead(read, err)
	return text, re.settle(re.sourcesOf(read), err), err
}

// HostVariable is the template variable that describes the host.
const HostVariable = "_host"

func hostVariableOf(r state.Reader, host *model.HostRow) resolve.HostAttributes {
	return resolve.HostAttributes{
		ID:           templateID(r, host),
		Name:         acceptedName(r, host),
		Description:  host.Description,
		Organization: lookup.OrganizationName(r, host.OrgID),
		Environment:  lookup.EnvironmentName(r, host.EnvID()),
	}
}

// hostSeenBy returns the attributes of a host as the templates of a chain see them.
func hostSeenBy(r state.Reader, c resolve.Chain, host *model.HostRow) resolve.HostAttributes {
	if c.Recorded != nil {
		return c.Recorded.Host
	}

	return hostVariableOf(r, host)
}

// templateID returns the ID of a host as templates see it. A host that a dry run creates has another ID in each run, so
// it gets zeros instead. Otherwise no plan that creates the host would ever match its request.
func templateID(r state.Reader, host *model.HostRow) string {
	if !state.InDryRun(r) {
		return host.ID
	}

	if _, exists := state.Get[model.HostRow](state.Committed(r), host.ID); exists {
		return host.ID
	}

	return strings.Repeat("0", len(host.ID))
}

// dataOf converts variables to the data model of the template engine, and adds the built-in _host object. It reserves
// the key _host in vars. It returns a *freemarker.Error if a value is invalid or the values together need too much
// memory.
func dataOf(host resolve.HostAttributes, vars map[string]json.RawMessage) (*freemarker.Value, error) {
	hostObject := freemarker.NewObject()
	hostObject.Set("description", freemarker.Text(host.Description))
	if host.Environment != "" {
		hostObject.Set("environment", freemarker.Text(host.Environment))
	}

	if host.Name != "" {
		hostObject.Set("hostname", freemarker.Text(model.Hostname(host.Name)))
		hostObject.Set("name", freemarker.Text(host.Name))
	}

	hostObject.Set("organization", freemarker.Text(host.Organization))
	hostObject.Set("uuid", freemarker.Text(host.ID))

	// This only reserves the key, so that the loop adds the object in sorted order.
	vars[HostVariable] = nil
	data := freemarker.NewObject()
	size := 0
	for _, key := range slices.Sorted(maps.Keys(vars)) {
		size += freemarker.JSONMemory(vars[key])
		if size > freemarker.MaxDataMemory {
			return nil, &freemarker.Error{
				Template: "data",
				Phase:    freemarker.DataPhase,
				Kind:     freemarker.Limit,
				Message:  fmt.Sprintf("the settings take more than %d bytes together", freemarker.MaxDataMemory),
			}
		}

		var v *freemarker.Value
		var err error
		switch {
		case key == HostVariable:
			v = hostObject.Value()
		case len(vars[key]) > 0:
			if v, err = freemarker.DecodeJSON(vars[key]); err != nil {
				return nil, err
			}
		}

		data.Set(key, v)
	}

	return data.Value(), nil
}

// file renders a file, and returns the sources of the settings that it read. Verbatim and binary files are returned
// unchanged. Errors contain no values, but whether they occur may depend on values.
func (re *Renderer) file(k model.TemplatedRow, f *model.File) ([]byte, []model.Source, error) {
	if f.Verbatim() {
		return re.copyOf(func() ([]byte, error) { return LoadContent(re.r, k, f.Name) })
	}

	p := re.parsedFile(k, f)
	switch {
	case p.err != nil:
		return nil, re.settle(nil, p.err), p.err
	case p.template == nil:
		return re.copyOf(func() ([]byte, error) { return bytes.Clone(p.content), nil })
	}

	re.timed = re.timed || p.timed
	re.bound = model.BindingOf(f)
	text, read, err := re.render(p.template)
	return []byte(text), read, err
}

// copyOf is like file, for content that is not a template. The content counts as output, because "each" can repeat it
// thousands of times.
func (re *Renderer) copyOf(load func() ([]byte, error)) ([]byte, []model.Source, error) {
	if err := re.budget.Err(); err != nil {
		return nil, re.settle(nil, err), err
	}

	content, err := load()
	if err != nil {
		return nil, nil, err
	}

	if err := re.budget.Spend(freemarker.Cost{Bytes: len(content)}); err != nil {
		return nil, re.settle(nil, err), err
	}

	return content, nil, nil
}

// text is like file, for a template that is not stored.
func (re *Renderer) text(name string, template []byte) ([]byte, []model.Source, error) {
	p := parse(re.budget, name, string(template), freemarker.Options{})
	if p.err != nil {
		return nil, nil, p.err
	}

	text, read, err := re.render(p.template)
	return []byte(text), read, err
}

// parsedFile returns the content of a file with its template, if it is text. It is cached, because many hosts have the
// same file.
func parsedFile(r state.Reader, k model.TemplatedRow, f *model.File) parsed {
	key := parsedKeyOf(k, f)
	if p, ok := state.TxCache(r).Get(key).(parsed); ok {
		return p
	}

	content, err := LoadContent(r, k, f.Name)
	p := parsed{content: content, err: err}
	if err == nil && IsText(content) {
		p = parseContent(r, key.orgID, f, content)
	}

	state.TxCache(r).Put(key, p, len(content)+p.cost.Bytes)
	return p
}

// parsedFile is like the function parsedFile, but charges the budget.
func (re *Renderer) parsedFile(k model.TemplatedRow, f *model.File) parsed {
	return re.parseOnce(parsedKeyOf(k, f), func() parsed { return parsedFile(re.r, k, f) })
}

// parsedKey is the cache key of parsed.
type parsedKey struct{ orgID, digest, name, start, end string }

func parsedKeyOf(k model.TemplatedRow, f *model.File) parsedKey {
	start, end := f.Marks()
	return parsedKey{k.Base().OrgID, k.State().Files[f.Name].Content, model.InstanceOf(f.Name), start, end}
}

// parseContent parses the content of a file, which must be text, with a budget of its own.
func parseContent(r state.Reader, orgID string, f *model.File, content []byte) parsed {
	start, end := f.Marks()
	p := parse(newBudget(r, orgID), f.Name, string(content), freemarker.Options{Start: start, End: end})
	p.content = content
	p.timed = p.err == nil && bytes.Contains(content, []byte(".now"))
	return p
}

// CheckTemplate returns an Invalid error, with line and column, if the content of a file is not a valid template, or
// looks like a template but would not be rendered because of its encoding.
func CheckTemplate(r state.Reader, orgID string, f *model.File, content []byte) error {
	if f.Verbatim() {
		return nil
	}

	if !IsText(content) {
		return checkEncoding(f, content)
	}

	if err := parseContent(r, orgID, f, content).err; err != nil {
		return model.Errorf(model.Invalid, "file %q: template: %v", f.Name, err).AtLine(TemplateLine(err))
	}

	return nil
}

// TemplateLine returns the line of the template that an error from parsing, rendering or CheckTemplate is about, or 0.
func TemplateLine(err error) int {
	if failure, ok := errors.AsType[*freemarker.Error](err); ok {
		return failure.Line
	}

	if invalid, ok := errors.AsType[*model.Error](err); ok {
		return invalid.Line
	}

	return 0
}

// checkEncoding is called for content that is not UTF-8 text, and would therefore be copied to hosts without rendering.
// If the content has template syntax, that is almost certainly a mistake, so it returns an Invalid error with the
// position of the first bad byte. Content with a NUL byte is accepted as binary, unless it starts with a UTF-16 byte
// order mark.
func checkEncoding(f *model.File, content []byte) error {
	text := content

	// Dropping the NUL bytes of UTF-16 leaves its ASCII characters, in which template syntax can be found.
	if bytes.HasPrefix(content, []byte("\xff\xfe")) || bytes.HasPrefix(content, []byte("\xfe\xff")) {
		text = bytes.ReplaceAll(content, []byte{0}, nil)
	}

	start, _ := f.Marks()
	isTemplate := slices.ContainsFunc([]string{start, "<#", "<@"}, func(mark string) bool {
		return bytes.Contains(text, []byte(mark))
	})
	if slices.Contains(text, 0) || !isTemplate {
		return nil
	}

	// Find the first byte that is not valid UTF-8.
	offset := 0
	for {
		r, size := utf8.DecodeRune(content[offset:])
		if r == utf8.RuneError && size <= 1 {
			break
		}

		offset += size
	}

	line := bytes.Count(content[:offset], []byte("\n")) + 1
	column := utf8.RuneCount(content[bytes.LastIndexByte(content[:offset], '\n')+1:offset]) + 1
	return model.Errorf(model.Invalid, "file %q: line %d, column %d (byte %d): 0x%02X is not UTF-8, "+
		"so the template cannot be rendered: convert the file, such as with iconv -f ISO-8859-1 -t UTF-8",
		f.Name, line, column, offset+1, content[offset])
}

// ErrMissingContent means that a file refers to content that the server no longer has.
var ErrMissingContent = errors.New("its content is missing from the server: upload it again")

// storedContent is like LoadContent, for code that only analyzes a template. It returns nil after an error.
func storedContent(r state.Reader, k model.TemplatedRow, name string) []byte {
	content, _ := LoadContent(r, k, name)
	return content
}

// LoadContent returns the uploaded content of a file, or nil if nothing was uploaded. Content that has gone missing is
// an error, because it would otherwise be delivered as an empty file.
func LoadContent(r state.Reader, k model.TemplatedRow, name string) ([]byte, error) {
	digest := k.State().Files[name].Content
	if digest == "" || digest == state.Digest(nil) {
		return nil, nil
	}

	content, ok := state.Content(r, k.Base().OrgID, digest)
	if !ok {
		return nil, ErrMissingContent
	}

	return content, nil
}

// RenderHostFile renders a file of an application for a host, with masks for what see hides. It can fail with a
// NotFound error, or an Invalid error with line and column if the template fails.
func RenderHostFile(latest state.Reader, orgID, hostID, appName, file string, see resolve.See) ([]byte, error) {
	r := revision.ViewOf(latest, hostID)
	installation, app, err := lookup.InstallationByName(r, orgID, hostID, appName)
	if err != nil {
		return nil, err
	}

	content, _, err := RenderFor(r, app, lookup.OwnerOf(installation), hostID, file, see, Boot{})
	return content, err
}

// RenderFunc is RenderPlatformFile or RenderDistributionFile.
type RenderFunc func(r state.Reader, orgID, hostID, file string, see resolve.See, boot Boot) ([]byte, error)

// RenderPlatformFile renders a file of a host's platform as RenderHostFile does.
func RenderPlatformFile(r state.Reader, orgID, hostID, file string, see resolve.See, boot Boot) ([]byte, error) {
	installation, p, err := lookup.PlatformOf(r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	content, _, err := RenderFor(r, p, lookup.OwnerOf(installation), hostID, file, see, boot)
	return content, err
}

// RenderDistributionFile renders a file of a host's distribution as RenderHostFile does.
func RenderDistributionFile(r state.Reader, orgID, hostID, file string, see resolve.See, boot Boot) ([]byte, error) {
	installation, d, err := lookup.DistributionOf(r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	content, _, err := RenderFor(r, d, lookup.OwnerOf(installation), hostID, file, see, boot)
	return content, err
}

// RenderFor renders a file of an application, platform or distribution for a host. owner identifies the object's use by
// that host, whose settings apply. Values that the permission check see hides are masked. If a platform has no content
// for the file, the driver's template from boot.Files is used.
//
// It also returns the sources of the settings that were read, even after an error, so that the caller can decide who
// may see the result. It can fail with a NotFound or Invalid error.
func RenderFor(
	latest state.Reader, object model.TemplatedRow, owner model.Owner, hostID, file string, see resolve.See, boot Boot,
) ([]byte, []model.Source, error) {
	r := revision.ViewOf(latest, hostID)

	// The files that an application declares can depend on the host, so use its expansion for this host.
	if installed, ok := state.Get[model.InstallationRow](r, owner.ID); ok && object.Key() == installed.AppID {
		app, err := Expansion(r, installed)
		if err != nil {
			return nil, nil, err
		}

		object = app
	}

	f, err := lookup.FindAnyFile(object, file)
	useDefault := owner.Level == model.LevelPlatformContext &&
		boot.Files[file] != nil && object.State().Files[file].Content == ""
	if err != nil && !useDefault {
		return nil, nil, err
	}

	host, err := lookup.ByID[model.HostRow](r, owner.OrgID, hostID)
	if err != nil {
		return nil, nil, err
	}

	renderer, err := rendererFor(r, host, owner, see, boot)
	if err != nil {
		// It is unknown which settings caused the error, so return every source that it could depend on.
		return nil, append(machineSources(r, host), model.Source{Owner: lookup.OwnerOfOrganizationID(host.OrgID)}), err
	}

	var content []byte
	var sources []model.Source
	if useDefault {
		content, sources, err = renderer.text(file, boot.Files[file])
	} else {
		content, sources, err = renderer.file(object, f)
	}

	if err != nil {
		return nil, sources, model.Errorf(model.Invalid, "file %q: %v", file, err)
	}

	return content, sources, nil
}

// noteSources records the origins of a setting, and returns the setting with everything masked that see hides.
func (re *Renderer) noteSources(setting resolve.Effective, see resolve.See) resolve.Effective {
	masked, sources := re.marks.Mask(re.chain, setting, see)
	re.sources[setting.Key] = sources[0]
	if len(sources) > 1 {
		if re.parts == nil {
			re.parts = map[string][]model.Source{}
		}

		re.parts[setting.Key] = sources[1:]
	}

	return masked
}
