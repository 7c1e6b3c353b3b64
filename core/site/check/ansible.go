package check

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/internal/typo"
)

// This file translates what users of Ansible and Jinja write out of habit.

func isAnsibleVariable(name string) bool {
	return strings.HasPrefix(name, "inventory_hostname") || name == "hostvars" || name == "ansible_facts" ||
		name == "ansible_managed" || (strings.HasPrefix(name, "ansible_") && ansibleFact(name[len("ansible_"):]) != "")
}

func ansibleVariableReason(name string) string {
	advice := "use _facts." + cmp.Or(ansibleFact(strings.TrimPrefix(name, "ansible_")), "NAME")
	switch {
	case strings.HasPrefix(name, "inventory_hostname"):
		advice = "use _host.name"
	case name == "hostvars":
		advice = "use a setting with !hosts SELECTOR"
	case name == "ansible_managed":
		advice = "write the comment itself"
	}

	return name + " is a variable of Ansible: " + advice
}

// ansibleFact returns the fact that is closest to one of Ansible's, or "".
func ansibleFact(name string) string {
	return map[string]string{
		"os_family":                  "osFamily",
		"distribution":               "os",
		"distribution_version":       "osVersion",
		"distribution_major_version": "osMajorVersion",
		"distribution_release":       "osCodename",
		"hostname":                   "hostname",
		"fqdn":                       "hostname",
		"nodename":                   "hostname",
		"architecture":               "architecture",
		"kernel":                     "kernel",
		"default_ipv4":               "address",
		"processor_vcpus":            "cpus",
		"processor_cores":            "cpus",
		"processor_count":            "cpus",
		"memtotal_mb":                "memoryBytes",
		"virtualization_type":        "virtualization",
	}[name]
}

// factValue returns the value of a fact that someone probably means by value.
func factValue(fact, value string) string {
	lower := strings.ToLower(value)
	switch {
	case fact == "osFamily":
		return systems.Family(lower)
	case fact == "architecture":
		return cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[lower], lower)
	case lower == "redhat":
		return "rhel"
	case value == "openEuler": // the only system whose ID has a capital letter
		return value
	}

	return lower
}

// filters maps Jinja's filters to their FreeMarker forms.
func filters() map[string]string {
	return map[string]string{
		"default": "!DEFAULT", "d": "!DEFAULT", "bool": "?boolean", "int": "?number", "float": "?number", "string": "?c",
		"lower": "?lower_case", "upper": "?upper_case", "capitalize": "?cap_first", "trim": "?trim",
		"length": "?size", "count": "?size", "first": "?first", "last": "?last", "sort": "?sort", "unique": "?unique",
		"join": "?join(SEPARATOR)", "split": "?split(SEPARATOR)", "replace": "?replace(OLD, NEW)",
		"regex_replace": "?replace(OLD, NEW, 'r')", "ternary": "?then(A, B)", "map": "?map(x -> …)",
		"select": "?filter(x -> …)", "selectattr": "?filter(x -> …)", "combine": "?merge(OTHER)", "dict2items": "?entries",
		"to_json": "?to_json", "to_nice_json": "?to_json", "to_yaml": "?to_yaml", "to_nice_yaml": "?to_yaml",
		"b64encode": "?base64", "quote": "?shell_quote", "flatten": "?flatten",
	}
}

func filterAdvice(name string) string {
	if form := filters()[name]; form != "" {
		return "write VALUE" + form
	}

	return "write VALUE?NAME with one of FreeMarker's built-ins"
}

var jinjaNegation = regexp.MustCompile(`(\$\{|<#(else)?if |\()\s*not\s`)

// explainSyntaxError returns the message of a syntax error in a line, with advice if the cause is a habit from Jinja.
func explainSyntaxError(failure *freemarker.Error, line string) string {
	if builtin, ok := strings.CutPrefix(failure.Token, "?"); ok && builtin != "" && builtin != "?" {
		return failure.Message + builtinAdvice(builtin)
	}

	replacements := map[string]string{
		"and": "&&", "or": "||", "not": "!", "~": "+", "is": "== to compare, or VALUE?? for is defined",
		"in": "LIST?seq_contains(VALUE)", "if": "CONDITION?then(A, B)", "#for": "<#list LIST as ITEM>",
		"#elif": "<#elseif>", "#set": "<#assign>", "#endif": "</#if>", "#endfor": "</#list>",
	}

	word := failure.Token
	switch {
	case word == "~" && !strings.Contains(line, " ~ "):
		return failure.Text()
	case replacements[word] != "":
	case jinjaNegation.MatchString(line):
		word = "not"
	default:
		return failure.Text()
	}

	return failure.Message + ": instead of " + strings.TrimPrefix(word, "#") + ", write " + replacements[word]
}

// builtinAdvice returns the end of the message about an unknown built-in, which may be empty.
func builtinAdvice(name string) string {
	if filters()[name] != "" {
		return ": " + filterAdvice(name)
	}

	common := strings.Fields("has_content contains seq_contains starts_with ends_with keys values length string matches")
	for form := range maps.Values(filters()) {
		builtin, _, _ := strings.Cut(form, "(")
		common = append(common, strings.TrimLeft(builtin, "?!"))
	}

	slices.Sort(common)
	if similar := typo.Nearest(name, common); similar != "" {
		return ": did you mean ?" + similar + "?"
	}

	return ""
}
