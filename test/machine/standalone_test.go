//go:build lab

package machine

import "testing"

func TestStandaloneApplyWorksBesideTheAgent(t *testing.T) {
	r := start(t)
	r.install(`{"name":"central","files":[{"name":"f","path":"/etc/central"}]}`, "f", "central")
	r.sh("mkdir -p /root/app/files")
	r.write("/root/app/definition.json", `{"name":"clock",
		"parameters":[{"name":"zone","key":"zone","value":"UTC"}],
		"users":[{"name":"clock","password":"in plaintext"}],
		"files":[{"name":"unit","path":"/etc/systemd/system/clock.service"},{"name":"conf","path":"/etc/clock","owner":"clock"},{"name":"last","path":"/etc/last"}],
		"services":[{"name":"clock","enabled":true}],
		"handlers":[{"on":["zone"],"do":[{"action":"restart","resource":"service://clock"}]}]}`)
	r.write("/root/app/files/unit", "[Service]\nExecStartPre=/bin/sh -c 'cat /etc/clock >>/run/starts'\n"+
		"ExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
	r.write("/root/app/files/conf", "${zone} ")
	agent := func(args string, parts ...string) {
		t.Helper()
		r.contains(r.sh("muster-agent "+args+" 2>&1 && echo status 0 || echo status $?"), parts...)
	}

	agent("check /root/app", "would change user clock: missing", "status 2")
	agent("apply /root/app", "status 2")
	agent("apply /root/app", "status 0")
	agent("check /root/app", "status 0")
	agent("apply /root/app --set zone=CET", "status 2")
	r.expect("stat -c %U /etc/clock; cat /run/starts", "clock\nUTC CET")

	// The restart for a repaired file is not lost if a step between them fails.
	r.sh("echo edited >/etc/clock; rm /etc/last; mkdir /etc/last")
	agent("apply /root/app --set zone=CET", "status 6")
	r.sh("rmdir /etc/last; touch /etc/last")
	agent("check /root/app --set zone=CET", "service clock: restart", "status 2")
	agent("apply /root/app --set zone=CET", "status 2")
	agent("apply /root/app --set zone=CET", "status 0")
	r.expect("cat /run/starts", "UTC CET CET")

	r.write("/root/rival.json", `{"name":"rival","files":[{"name":"f","path":"/etc/central"}]}`)
	agent("apply /root/rival.json", `the orchestrator manages it with application "central"`, "status 4")
	r.expect("cat /etc/central", "central")
}
