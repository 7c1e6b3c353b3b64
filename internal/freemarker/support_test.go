package freemarker

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestCamelCaseAndDateConversionsAreSupported(t *testing.T) {
	for src, want := range map[string]string{
		"<#if x == 1>a<#elseIf x == 2>b</#if>":                      "b",
		"<#forEach i in [1, 2]>${i}</#forEach>":                     "12",
		"<#noParse>${x}</#noparse></#noParse>":                      "${x}</#noparse>",
		"<#escape v as v + 1><#noEscape>${x}</#noEscape></#escape>": "2",
		"<#setting booleanFormat='on,off'>${true}":                  "on",
		"<#ftl stripWhitespace=false><#if true>\n</#if>":            "\n",
		"${.dataModel.x}":                                   "2",
		"${90000000?number_to_date?iso_utc}":                "1970-01-02",
		"${90000000?numberToTime?string('HH:mm')}":          "01:00",
		"${0?number_to_date?is_date_only?c} ${x?is_time?c}": "true false",
	} {
		if got, err := renderText(t, src, `{"x": 2}`, Options{}); err != nil || got != want {
			t.Errorf("%s renders %q (%v), want %q", src, got, err, want)
		}
	}

	if !MayUse("${.dataModel['pass' + 'word']}", "password") {
		t.Error("MayUse overlooks .dataModel")
	}
}

func TestReferencePageListsWhatIsNotSupported(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/templates.md")
	if err != nil {
		t.Fatal(err)
	}

	builtins := strings.Fields(strings.Join(slices.Collect(maps.Values(refusedBuiltins())), " "))
	for prefix, names := range map[string][]string{
		"#": refusedDirectives(),
		"?": builtins,
		".": specialVariables(),
		"":  supportedSettings(),
	} {
		slices.Sort(names)
		list := "`" + prefix + strings.Join(names, "`, `"+prefix) + "`"
		if !strings.Contains(strings.Join(strings.Fields(string(page)), " "), list) {
			t.Errorf("templates.md lacks this list:\n%s", list)
		}
	}
}

func TestReferencesOmitTheTemplatesOwnVariables(t *testing.T) {
	const src = "${a.b}${c!d}${(e['f'].g)??}${h.i!1}<#assign j = k>${j}<#list l as m>${m}</#list>${n?has_content}"
	parsed, err := Parse(NewBudget(t.Context()), "t", src, Options{})
	if err != nil {
		t.Fatal(err)
	}

	const want = "[{a b 2 false} {c  8 true} {d  10 false} {e f 15 true} {h i 29 false} {k  48 false} {l  61 false} " +
		"{n  82 true}]"
	if got := fmt.Sprint(parsed.References()); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
