package freemarker

import "testing"

// TestPlainTextRendersAsItself tries every short string of the characters that matter to the lexer.
func TestPlainTextRendersAsItself(t *testing.T) {
	data, err := DecodeJSON([]byte("{}"))
	if err != nil {
		t.Fatal(err)
	}

	texts := []string{""}
	for i := 0; len(texts[i]) < 4; i++ {
		for _, c := range []byte("a \r\n<>/#@${[=\xff") {
			texts = append(texts, texts[i]+string([]byte{c}))
		}
	}

	for _, text := range texts {
		if !IsPlain([]byte(text)) {
			continue
		}

		template, err := Parse(NewBudget(t.Context()), "t", text, Options{})
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}

		if got, err := template.Render(NewBudget(t.Context()), data); got != text || err != nil {
			t.Fatalf("%q renders as %q, %v", text, got, err)
		}
	}

	if !IsPlain([]byte("# comment\n<VirtualHost>$HOME</VirtualHost>\n")) {
		t.Error("a configuration file without template syntax is not plain")
	}
}
