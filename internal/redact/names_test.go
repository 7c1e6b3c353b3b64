package redact

import (
	"strings"
	"testing"
)

func TestLikelySecretsAreMasked(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"password = hunter2":                     "password = ********",
		`  "apiKey": "hunter2",`:                 `  "apiKey": "********`,
		"requirepass hunter2":                    "requirepass ********",
		"APP_KEY=hunter2":                        "APP_KEY=********",
		"DB_PASS=hunter2":                        "DB_PASS=********",
		"url: postgres://shop:hunter2@db/shop":   "url: postgres://********db/shop",
		"root:$y$j9T$abcdefghijkl$mnop:19000:0:": "root:********:19000:0:",
		"PasswordAuthentication yes":             "PasswordAuthentication yes",
		"    proxy_pass http://shop;":            "    proxy_pass http://shop;",
		"worker_connections 768;":                "worker_connections 768;",
	} {
		if got := Line(line); got != want {
			t.Errorf("%q becomes %q, want %q", line, got, want)
		}
	}
}

func TestEveryGuessKnowsEverySecretWord(t *testing.T) {
	t.Parallel()
	for name := range strings.SplitSeq(secretWords+"|API_KEY|smtp_pass|clientSecret", "|") {
		for guess, isMasked := range map[string]bool{
			"IsSecretName":   IsSecretName(name),
			"IsSecretHeader": IsSecretHeader(name),
			"IsSecretField":  IsSecretField(name),
			"IsSuspectField": IsSuspectField(name),
			"IsSecretFile":   IsSecretFile("/srv/"+name, ""),
			"Line":           Line(name+" hush") == name+" "+Mask,
			"Log":            !strings.Contains(string(Log([]byte(`{"`+name+`":"hush"}`), Mask)), "hush"),
		} {
			if !isMasked {
				t.Errorf("%s misses %s", guess, name)
			}
		}
	}
}

func TestFieldsAreJudgedByTheEndOfTheirNames(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"passwordHash": true, "tokenHash": true, "secretHash": true, "seed": true, "sealed": true, "cipher": true,
		"passwordMaxDays": false, "tokenId": false, "accessKey": false, "key": false, "proxy_pass": false,
	} {
		if got := IsSecretField(name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
