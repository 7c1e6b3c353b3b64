package check

import (
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/typo"
)

const (
	itemVariable = "item"
	contentField = "content"
)

// template is a string of an application that the server renders.
type template struct {
	appyaml.Text
	file       string // the name of the file whose content it is, or ""
	options    freemarker.Options
	uses       freemarker.Uses
	references []freemarker.Reference
	isInvalid  bool
}

func isBuiltIn(name string) bool { return name == plan.FactsVariable || name == plan.HostVariable }

func isForMachines(d sitedir.Declaration) bool { return strings.HasPrefix(d.Type.Name, "platform") }

// checkTexts parses all templates, and runs the checks that need no values.
func (c *checker) checkTexts() {
	for _, app := range c.applications {
		for _, t := range app.texts() {
			c.checkText(app, t)
		}

		if !app.FromLibrary && app.row != nil {
			c.checkNotifiedServices(app)
			c.checkTreesExist(app)
		}
	}

	c.checkSettingTexts()
	c.checkEnvironmentSettings()
	c.checkSettingReferences()
	c.checkSharedKeys()
}

// texts returns the strings of the application's YAML, and the templates in its files and trees directories.
func (app *application) texts() []*template {
	var all []*template
	isLiteral := app.row != nil && app.row.Document.Behavior.Literal
	for _, text := range appyaml.Texts(app.Node) {
		// If the application is decoded, its files are added below, with their delimiters.
		isContent := text.List == "files" && text.Field == contentField
		isKnownFile := isContent && (app.row != nil || text.Item.Get("template") != nil)
		if !isKnownFile && (!isLiteral || text.List == "resources") {
			all = append(all, &template{Text: text})
		}
	}

	if app.row == nil {
		return all
	}

	doc := &app.row.Document
	contents := app.contents()
	for i := range doc.Files {
		file := &doc.Files[i]
		item := app.Node.List("files")[i]
		content := item.Get(contentField)
		if content == nil {
			content = fileNode(path.Join(app.Dir, archive.FilesDir, archive.FileName(file.Name, "")), contents[file.Name])
		}

		all = appendFile(all, file, appyaml.Text{Node: content, List: "files", Item: item})
	}

	for i := range doc.Trees {
		for _, res := range doc.Trees[i].Resources() {
			if file, ok := res.(*model.File); ok {
				content := app.Trees[doc.Trees[i].Name].Contents[app.row.Files[file.Name].Content]
				node := fileNode(path.Join(app.Dir, archive.TreesDir, file.Name), content)
				all = appendFile(all, file, appyaml.Text{Node: node, List: "trees", Item: app.Node.List("trees")[i]})
			}
		}
	}

	return all
}

func fileNode(name string, content []byte) *yamldoc.Node {
	return &yamldoc.Node{File: name, Block: true, Kind: "string", Scalar: string(content)}
}

// appendFile appends the content of a file, unless the server copies it unchanged.
func appendFile(all []*template, file *model.File, content appyaml.Text) []*template {
	if file.Verbatim() || !utf8.ValidString(content.Text()) || strings.Contains(content.Text(), "\x00") {
		return all
	}

	content.Field = contentField
	start, end := file.Marks()
	return append(all, &template{Text: content, file: file.Name, options: freemarker.Options{Start: start, End: end}})
}

// source returns the text of the template.
func (t *template) source() string { return t.Node.Text() }

// line returns a line of the template, counted from 1, or "".
func (t *template) line(number int) string {
	if lines := strings.Split(t.source(), "\n"); number >= 1 && number <= len(lines) {
		return lines[number-1]
	}

	return ""
}

// checkText checks one string, and adds it to the application's templates if it is one.
func (c *checker) checkText(app *application, t *template) {
	isKey := func(name string) bool { return c.isKey(app, name) }
	if !app.FromLibrary && t.options.Start != "{{" {
		for _, warning := range appyaml.FindJinja(t.Text, isKey) {
			c.warn(warning.At, "%s: %s", app.Title(), warning.Message)
		}
	}

	if !app.FromLibrary && !t.IsScript && !strings.HasPrefix(t.options.Start, "<%") {
		c.checkPuppetTags(app, t)
	}

	if t.IsScript && !app.FromLibrary {
		c.checkScript(app, t)
	}

	if t.IsScript || (t.file == "" && !resourcetype.IsTemplate(t.source())) {
		return
	}

	app.templates = append(app.templates, t)
	parsed, err := freemarker.Parse(freemarker.NewBudget(c.ctx), "", t.source(), t.options)
	if failure, ok := errors.AsType[*freemarker.Error](err); ok {
		t.isInvalid = true
		c.fail(t.AtLine(failure.Line), "%s: %s", app.Title(), explainSyntaxError(failure, t.line(failure.Line)))
	}

	if err != nil {
		return
	}

	t.uses = parsed.Uses()
	t.references = parsed.References()
	if !app.FromLibrary {
		c.checkReferences(app, t)
		c.checkComparisons(app, t)
		c.checkGreaterThan(app, t)
		c.checkTruthiness(app, t)
		c.checkShellArguments(app, t)
	}
}

// shellArgument matches an interpolation such as ${1}.
var shellArgument = regexp.MustCompile(`^\$\{(\d+)\}$`)

// checkShellArguments warns about a shell's positional parameters, which a template replaces with their number.
func (c *checker) checkShellArguments(app *application, t *template) {
	source := t.source()
	for _, part := range freemarker.Parts(source, t.options) {
		found := shellArgument.FindStringSubmatch(source[part.Start:part.End])
		if found != nil && part.Kind == freemarker.InterpolationPart {
			c.warn(t.AtOffset(part.Start), "%s: %s becomes the number %s: if it is for a shell, put it in <#noparse>, "+
				"or set verbatim: true", app.Title(), found[0], found[1])
		}
	}
}

// puppetTag matches the tags of ERB and EPP that read a variable of Puppet or Chef, and the blocks that are exempt.
// Other tags may be for the program that reads the file, as in Rails's <%= ENV["HOME"] %>.
var puppetTag = regexp.MustCompile(`(?s:<#no[pP]arse>.*?</#no[pP]arse>)|` +
	`<%[=\s-][^%\n]*?(?:\B[@$][a-z_:]|\b(?:scope|node)[.\[])[^%\n]*%>`)

// checkPuppetTags warns about the first tag of a Puppet template in a string.
func (c *checker) checkPuppetTags(app *application, t *template) {
	source := t.source()
	for _, span := range puppetTag.FindAllStringIndex(source, -1) {
		if tag := source[span[0]:span[1]]; strings.HasPrefix(tag, "<%") {
			c.warn(t.AtOffset(span[0]), "%s: %.60s is ERB or EPP, which would reach the host unchanged: "+
				"write ${NAME}, <#if …> or <#list …>, or put it in <#noparse> if you mean it", app.Title(), tag)
			return
		}
	}
}

// isKey reports whether an application declares a key, or the site sets it anywhere.
func (c *checker) isKey(app *application, name string) bool {
	return slices.Contains(app.keys, name) || c.byKey[name] != nil
}

// checkReferences reports the variables and facts in a template that no host can have.
func (c *checker) checkReferences(app *application, t *template) {
	isOptional := map[string]bool{}
	for _, ref := range t.references {
		isOptional[ref.Name] = isOptional[ref.Name] || ref.IsOptional
	}

	for _, ref := range t.references {
		reason := ""
		switch {
		case ref.Name == plan.FactsVariable:
			reason = unknownFactReason(ref.Member)
		case ref.Name == plan.HostVariable:
			reason = unknownHostFieldReason(ref.Member)
		// A broken application may declare the variable under a misspelled key.
		case c.isKey(app, ref.Name), app.row == nil, ref.Name == itemVariable && t.hasItem():
		case !isOptional[ref.Name] && !t.isTestedByCondition(app, ref.Name):
			reason = c.unknownVariableReason(app, t, ref)
		default:
			c.checkOptional(app, t, ref)
		}

		if reason != "" {
			c.fail(t.AtOffset(ref.Offset), "%s: %s", app.Title(), reason)
		}
	}
}

// hasItem reports whether the template may read the item of an "each" list. Handlers repeat such templates in order to
// refer to resources.
func (t *template) hasItem() bool {
	return t.List == "handlers" || (t.Item.Get("each") != nil && t.Field != "each")
}

// isTestedByCondition reports whether the condition of the template's resource may be false if a variable is missing.
// An application can also have a default that tests the variable.
func (t *template) isTestedByCondition(app *application, name string) bool {
	tests := regexp.MustCompile(`\b` + regexp.QuoteMeta(name) + `\b[\w.]*\)?(\?\?|!|\?has_?[cC]ontent)`)
	conditions := []string{t.Item.Get("when").Text(), t.Item.Get("each").Text()}
	for _, parameter := range app.Node.List("parameters") {
		conditions = append(conditions, parameter.Get("value").Text())
	}

	return slices.ContainsFunc(conditions, tests.MatchString)
}

// checkOptional warns about a variable that may be missing, if it is probably missing by mistake.
func (c *checker) checkOptional(app *application, t *template, ref freemarker.Reference) {
	if isAnsibleVariable(ref.Name) {
		c.warn(t.AtOffset(ref.Offset), "%s: %s", app.Title(), ansibleVariableReason(ref.Name))
	} else if similar := typo.Nearest(ref.Name, app.keys); typo.Likely(ref.Name, similar) {
		c.warn(t.AtOffset(ref.Offset), "%s: nothing sets the variable %s: did you mean %s?", app.Title(), ref.Name, similar)
	}
}

func (c *checker) unknownVariableReason(app *application, t *template, ref freemarker.Reference) string {
	name := ref.Name
	before := strings.TrimRight(t.source()[:min(ref.Offset, len(t.source()))], " ")
	known := slices.Concat(app.keys, []string{plan.FactsVariable, plan.HostVariable}, slices.Sorted(maps.Keys(c.byKey)))
	switch similar := typo.Nearest(name, known); {
	case strings.HasSuffix(before, "|") && !strings.HasSuffix(before, "||"):
		return "| " + name + " is a Jinja filter: " + filterAdvice(name)
	case name == itemVariable:
		return "the variable item exists only in a resource with each: add each with a list"
	case isAnsibleVariable(name):
		return ansibleVariableReason(name)
	case name == "True" || name == "False":
		return "write " + strings.ToLower(name) + " instead of " + name
	case name == strings.ToUpper(name):
		return "nothing sets the variable " + name + ": if it is for a shell, write $" + name + ", or put it in <#noparse>"
	case similar != "":
		return "nothing sets the variable " + name + ": did you mean " + similar + "?" +
			" If the text is meant literally, put it in <#noparse>"
	}

	return "nothing sets the variable " + name +
		": add it to defaults, or to parameters if its value is stored outside the site; " +
		"if the text is meant literally, put it in <#noparse>"
}

// unknownFactReason says why templates can't read a fact, or returns "" if they can.
func unknownFactReason(name string) string {
	canonical, isKnown := inventory.FactName(name)
	switch {
	case canonical == "bootTime" || canonical == "uptime":
		return "templates can't read the fact " + name + ", because it changes at every boot"
	case name == "" || (isKnown && canonical == name):
		return ""
	case !isKnown:
		canonical = ansibleFact(strings.TrimPrefix(name, "ansible_"))
	}

	if canonical != "" {
		return "there is no fact " + name + ": did you mean " + canonical + "?"
	}

	return "there is no fact " + name + ": " + yamldoc.Choose(name, inventory.FactNames())
}

func unknownHostFieldReason(name string) string {
	fields := []string{"name", "hostname", "environment", "organization", "description", "uuid"}
	if name == "" || slices.Contains(fields, name) {
		return ""
	}

	return plan.HostVariable + " has no " + name + ": " + yamldoc.Choose(name, fields)
}

// factComparison matches the comparison of a fact with a string.
var factComparison = regexp.MustCompile(`_facts\.(osFamily|os|architecture)\s*[!=]?=\s*['"](\w+)['"]`)

// checkComparisons warns about comparisons with a value that the fact never has, such as Ansible's spelling of it.
func (c *checker) checkComparisons(app *application, t *template) {
	source := t.source()
	for _, span := range factComparison.FindAllStringSubmatchIndex(source, -1) {
		fact := source[span[2]:span[3]]
		value := source[span[4]:span[5]]
		if meant := factValue(fact, value); meant != value {
			c.warn(t.AtOffset(span[0]), "%s: the fact %s is never %q: did you mean %q?", app.Title(), fact, value, meant)
		}
	}
}

// greaterThan matches a condition up to a > that was meant as a comparison, and then up to the intended end of the tag.
var greaterThan = regexp.MustCompile(`(<#(?:else)?if\s[^>]*?)(?:(?:\s>=?|>=)\s*[\w(-][^<>\n]*|>\d+)>`)

// checkGreaterThan reports comparisons with > or >= that end their tag.
func (c *checker) checkGreaterThan(app *application, t *template) {
	source := t.source()
	for _, span := range greaterThan.FindAllStringSubmatchIndex(source, -1) {
		condition := source[span[2]:span[3]]
		isEnclosed := strings.Count(condition, "(") > strings.Count(condition, ")") ||
			strings.Count(condition, `"`)%2 == 1 || strings.Count(condition, "'")%2 == 1
		isParsed := slices.ContainsFunc(t.references, func(ref freemarker.Reference) bool {
			return span[2] <= ref.Offset && ref.Offset < span[3]
		})
		if isParsed && !isEnclosed {
			c.fail(t.AtOffset(span[0]), "%s: the first > ends the tag: write gt for > and gte for >=, "+
				"or put the comparison in parentheses", app.Title())
		}
	}
}

// presenceTest matches the tests that people use for Jinja's truthiness.
var presenceTest = regexp.MustCompile(`^(\?\?|!?\?has_?[cC]ontent)`)

// checkTruthiness warns about testing a number or a boolean for presence. Unlike in Jinja, 0 and false pass the test.
func (c *checker) checkTruthiness(app *application, t *template) {
	source := t.source()
	for _, ref := range t.references {
		test := presenceTest.FindString(source[min(ref.Offset+len(ref.Name), len(source)):])
		mayBeEmpty := slices.ContainsFunc(c.byKey[ref.Name], func(s *setting) bool { return string(s.Value) == `""` })
		if test == "" || mayBeEmpty || app.row == nil || !slices.Contains(app.keys, ref.Name) {
			continue
		}

		value := app.parameterNode(ref.Name).Get("value")
		switch {
		case value == nil:
		case value.Kind == "boolean":
			c.warn(t.AtOffset(ref.Offset), "%s: %s%s is true even for false: write only %[2]s", app.Title(), ref.Name, test)
		case value.Kind == "integer" || value.Kind == "number":
			c.warn(t.AtOffset(ref.Offset), "%s: %s%s is true even for 0: compare the value instead, as in %[2]s?string != '0'",
				app.Title(), ref.Name, test)
		}
	}
}

// scriptVariable matches ${NAME} and $NAME in a script.
var scriptVariable = regexp.MustCompile(`\$\{?([A-Za-z_]\w*)`)

// checkScript warns about settings in a script, which is not a template, so that the shell would find them empty.
func (c *checker) checkScript(app *application, t *template) {
	script := t.source()
	command := t.Item
	if attributes := command.Get("attributes"); attributes != nil {
		command = attributes
	}

	environment := command.Get("environment")
	for _, span := range scriptVariable.FindAllStringSubmatchIndex(script, -1) {
		name := script[span[2]:span[3]]
		isVariable := slices.Contains(app.keys, name) || isBuiltIn(name) || name == itemVariable
		if !isVariable || environment.Get(name) != nil || environment.Text() != "" {
			continue
		}

		isSetByScript := regexp.MustCompile(`\b` + name + `=|\b(for|read)\s[^;\n$]*\b` + name + `\b`).MatchString(script)
		if !isSetByScript {
			c.warn(t.AtOffset(span[0]), "%s: a script is not a template, so the shell would find %s empty: "+
				"pass the value under environment", app.Title(), name)
		}
	}
}

// checkTreesExist warns about trees for which the site has no files.
func (c *checker) checkTreesExist(app *application) {
	for i, tree := range app.row.Document.Trees {
		if app.Trees[tree.Name] == nil {
			c.warn(app.Node.List("trees")[i], "%s: the site has no files for this tree: put them in applications/%s/%s/%s",
				app.Title(), app.Name, archive.TreesDir, tree.Name)
		}
	}
}
