package plan

import "testing"

func TestLikelySecretsAreMasked(t *testing.T) {
	t.Parallel()
	mask := newLineGuesser()
	for line, want := range map[string]string{
		"password = hunter2":                     "password = ********",
		`  "apiKey": "hunter2",`:                 `  "apiKey": "********`,
		"requirepass hunter2":                    "requirepass ********",
		"DB_PASS=hunter2":                        "DB_PASS=********",
		"url: postgres://shop:hunter2@db/shop":   "url: postgres://********db/shop",
		"root:$y$j9T$abcdefghijkl$mnop:19000:0:": "root:********:19000:0:",
		"PasswordAuthentication yes":             "PasswordAuthentication yes",
		"    proxy_pass http://shop;":            "    proxy_pass http://shop;",
		"worker_connections 768;":                "worker_connections 768;",
	} {
		if got := mask(line); got != want {
			t.Errorf("%q becomes %q, want %q", line, got, want)
		}
	}
}
