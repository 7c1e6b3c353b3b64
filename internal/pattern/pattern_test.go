package pattern

import (
	"errors"
	"regexp/syntax"
	"strings"
	"testing"
)

func TestExpensiveExpressionsAreRefusedBeforeTheWork(t *testing.T) {
	for _, text := range []string{
		"(?i)[B-\U0001e942]", `(?i)[B-\x{1e942}]`, `(?si:[\x42-\x{0001E942}])`,
		`(?i)[\--\x{1e942}]`, `(?i)\Q\x{\E[B-\x{1e942}]`,
		`(?i)[\\x{1e000}-\x{1e942}]`, `(?i)[!--B-\x{1e942}]`, `(?-s)(?i)[^B-\x{1e942}]`,
		"[" + strings.Repeat(`\pL`, 300) + "]",
	} {
		if cost := parseCost(text); cost <= 1000 {
			t.Errorf("%.40s would be parsed: it costs %d", text, cost)
		}
	}

	for _, text := range []string{
		"(?:" + strings.Repeat("a", 950) + "){1000}", "((a{10}){10}){10}b", `^\pL{900}`, "a{0,900}",
	} {
		var err error
		if allocs := testing.AllocsPerRun(1, func() {
			_, _, err = Compile(text, 1000)
		}); !errors.Is(err, ErrTooLarge) || allocs > 100 {
			t.Errorf("%.40s: %v, after %.0f allocations", text, err, allocs)
		}
	}
}

func TestOrdinaryExpressionsCompile(t *testing.T) {
	for _, text := range []string{
		"", `(?i)^web-[a-z0-9-]{1,63}\.example\.(org|com)$`, `(?i)[а-яё]+-\pL*`,
		`[\x{4e00}-\x{9fff}]+`, `(?i)[\x{1e900}-\x{1e942}]`,
	} {
		if _, _, err := Compile(text, 1000); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzCostBoundsTheProgram(f *testing.F) {
	for _, text := range []string{"(a|b*|c?d+){2,7}", `(?i)[B-\x{1e942}]`, "(?:){9}", `\x{`, "(a*)*{3,}", `\`} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		cost, err := Cost(text, 1000)
		if err != nil {
			return
		}

		re, _ := syntax.Parse(text, syntax.Perl)
		if program, _ := syntax.Compile(re.Simplify()); len(program.Inst) > 2*cost+4 {
			t.Errorf("%q costs %d, and has %d instructions", text, cost, len(program.Inst))
		}
	})
}
