package api_test

import "testing"

func TestDriftModesAreInheritedValidatedAndKept(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	h := waveEnv + "/hosts/h01"
	app := inAcme + "/applications/web"
	effective := func(mode, from string) exchange {
		return exchange{
			"GET", h + "/enforcement", "", 200,
			`packages/nginx","drift":"` + mode + `","driftAttempts":3,"driftWait":5,"from":"` + from,
		}
	}

	w.play([]exchange{
		{"PUT", inAcme, `{"driftAttempts": 3}`, 200, ""}, effective("report", "default"),
		{"PUT", inAcme, `{"drift": "enforce"}`, 200, `"drift":"enforce"`}, effective("enforce", "organization"),
		{"PUT", waveEnv, `{"drift": "report"}`, 200, `"drift":"report"`}, effective("report", "environment"),
		{"PUT", h, `{"drift": "enforce"}`, 200, ""}, effective("enforce", "host"),
		{"PUT", h, `{"name": "h01", "description": "from a client that knows no modes"}`, 200, `"drift":"enforce"`},
		{"PUT", app, `{"drift": "report"}`, 200, ""}, effective("report", "application"),
		{"PUT", app, `{"packages": [{"name": "nginx", "drift": "enforce"}]}`, 200, ""}, effective("enforce", "resource"),
		{"PUT", h, `{"drift": "report-only"}`, 200, ""}, effective("report-only", "host"),
		{"PUT", h + "/_clone", "", 200, `"drift":"report-only"`},
		{"PUT", h, `{"drift": null}`, 200, ""}, effective("enforce", "resource"),
		{"GET", h + "/changes/", "", 200, `"count":0`},

		{"PUT", h, `{"drift": "fix"}`, 400, "use report, enforce or report-only"},
		{"PUT", inAcme, `{"driftWait": -1}`, 400, "driftWait is -1"},
		{"POST", inAcme + "/environments/", `{"name": "e", "driftAttempts": 1001}`, 400, "from 1 to 1000"},
		{"POST", waveEnv + "/hosts/", `{"name": "new", "drift": "Enforce"}`, 400, "drift is"},
		{"PUT", app, `{"packages": [{"name": "nginx", "drift": "yes"}]}`, 400, "drift is"},
		{"POST", app + "/files/", `{"name": "f", "path": "/f", "drift": "yes"}`, 400, "drift is"},
	})
}
