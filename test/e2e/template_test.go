package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTemplateRender(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	put := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		return path
	}

	good := put("good", "port=${port}\n<#list l as x>${x};</#list>")
	marked := put("marked", "##port## ${HOME}\n")
	bad := put("bad", "a\nb\n  ${nope}\n")
	data := put("data", `{"port": 3306, "l": ["a", "b"]}`)
	noJSON := put("nojson", "{\n \"a\": hunter2}")
	cases := []struct {
		name, stdin string
		args        []string
		out, errs   string
		status      int
	}{
		{"text", "", []string{"--template", good, "--data", data}, "port=3306\na;b;", "", 0},
		{"marks", "", []string{
			"--template", marked, "--data", data, "--start", "##", "--end", "##",
		}, "3306 ${HOME}\n", "", 0},
		{"template on stdin", "${port}", []string{"--template", "-", "--data", data}, "3306", "", 0},
		{"data on stdin", `{"port": 1, "l": []}`, []string{"--template", good, "--data", "-"}, "port=1\n", "", 0},
		{"missing", "", []string{"--template", bad, "--data", data}, "", "line 3, column 5: the variable nope is missing", 1},
		{"syntax", "${x", []string{"--template", "-", "--data", data}, "", "line 1, column 3: ", 1},
		{"data is not JSON", "", []string{"--template", good, "--data", noJSON}, "", "line 2, column 7: ", 1},
		{"data is a list", "[]", []string{"--template", good, "--data", "-"}, "", "must be a JSON object", 1},
		{"one mark", "", []string{"--template", good, "--data", data, "--start", "##"}, "", "both delimiters", 1},
		{"mark like a tag", "", []string{
			"--template", good, "--data", data, "--start", "<#x", "--end", ">",
		}, "", "may not begin with", 1},
		{"empty mark", "", []string{"--template", good, "--data", data, "--start", "", "--end", "}"}, "", "is empty", 64},
		{"both on stdin", "", []string{"--template", "-", "--data", "-"}, "", "read only once", 64},
		{"absent file", "", []string{"--template", good + ".absent", "--data", data}, "", "no such file", 64},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			out, errs, status := musterWithInput(t, c.stdin, append([]string{"app", "render"}, c.args...)...)
			if status != c.status || out != c.out || !strings.Contains(errs, c.errs) {
				t.Errorf("status %d, stdout %q, stderr %q; want %d, %q, %q",
					status, out, errs, c.status, c.out, c.errs)
			}

			if c.status == 1 && strings.Count(errs, "\n") != 1 {
				t.Errorf("stderr %q is not one line", errs)
			}

			if c.status == 0 && errs != "" {
				t.Errorf("stderr %q on success", errs)
			}

			if strings.HasPrefix(c.errs, "line") && c.name != "data is not JSON" && !strings.HasPrefix(errs, "line ") {
				t.Errorf("stderr %q does not begin with the line", errs)
			}

			if strings.Contains(errs, "hunter2") {
				t.Errorf("stderr quotes a value: %q", errs)
			}
		})
	}
}
