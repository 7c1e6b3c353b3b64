//go:build lab

package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/pages"
)

func TestPluginPageWorksAsPrinted(t *testing.T) {
	r := start(t)
	repo := guest.NewRepo(t)
	repo.Fetch(t, "python3")
	repo.Copy(t, r.guest, "/srv/debs")
	r.sh("for deb in /srv/debs/*.deb; do dpkg-deb --fsys-tarfile $deb | tar x --keep-directory-symlink -C /; done")
	r.write("/etc/shop.json", `{"currency": "USD"}`)
	var printed string
	for _, b := range pages.Written(t, "../..") {
		switch {
		case b.Page != "docs/integrations/plugins.md":
		case strings.HasPrefix(b.Text, "muster platform "): // test/demoprovision runs the driver
		case b.Kind == "text":
			r.contains(printed, strings.TrimSpace(b.Text))
		case strings.Contains(b.Text, "\nmuster "):
			r.waitMuster([]string{"inventory", "facts", "plugin.reboot.required"}, "false")
			out, err := r.asAdministrator("sh", "-ec", b.Text).CombinedOutput()
			if err != nil {
				t.Fatalf("%s: %v\n%s", b, err, out)
			}
		default:
			printed = r.sh(b.Text)
		}
	}

	r.contains(r.muster("host", "list", "fact.plugin.reboot.required:false"), host)

	// The page links to this example.
	r.guest.Put(t, "../../examples/plugins/jsonkey", "/etc/muster-agent/collections/jsonkey", 0o755)
	r.sh("muster-agent plugin test jsonkey --name currency --set value=EUR --apply")
	r.contains(r.sh("muster-agent plugin list"), "Feature flags", "Keys of JSON files", "reboot")
	r.install(`{"name":"currency",
		"resources":[{"collection":"plugin.jsonkey","name":"currency","attributes":{"value":"EUR"}}]}`)

	r.sh("muster-agent plugin test flag --name checkout --set percent=1; muster-agent plugin test jsonkey")
	r.contains(r.sh("cat /etc/shop/flags/checkout /etc/shop.json"), "25", "EUR")
	r.sh("systemctl restart muster-agent; echo nonsense > /etc/shop/flags/checkout")
	r.waitDrift(1)
	r.sh("sed -i s/EUR/CHF/ /etc/shop.json")
	r.contains(r.waitDrift(2), "plugin.flag", "CHF")
	r.muster("app", "uninstall", "shop", host)
	r.muster("app", "uninstall", "currency", host)
	r.sh("test ! -e /etc/shop/flags/checkout; grep USD /etc/shop.json")

	// An application that ships its plugin, with and without an orchestrator.
	const shipped = `{"name":"shipped","files":[{"name":"p","path":"/etc/muster-agent/collections/shipped","mode":"755"}],
		"resources":[{"collection":"plugin.shipped","name":"b","attributes":{"percent":"${2+3}"}}]}`
	script := "<#noparse>" + r.sh("cat /etc/muster-agent/collections/flag") + "</#noparse>"
	r.contains(r.muster("app", "install", r.create(shipped, "p", script), host, "--dry-run"), "shipped")
	r.muster("app", "install", "shipped", host)
	r.expect("cat /etc/shop/flags/b", "5")
	r.muster("app", "uninstall", "shipped", host)
	r.sh("test ! -e /etc/shop/flags/b; test ! -e /etc/muster-agent/collections/shipped")
	r.write("/root/app/definition.json", shipped)
	r.write("/root/app/files/p", script)
	r.expect("for verb in check apply check; do muster-agent $verb /root/app >/dev/null || echo $verb $?; done",
		"check 2\napply 2")
}

// moodyPlugin works until /run/misbehave exists.
const moodyPlugin = `#!/bin/sh
if [ $1 = describe ]; then
	echo '{"schema":{"properties":{"n":{"type":"integer"}}},%s,"limits":{"readSeconds":45,"memoryMiB":32}}'
elif [ -e /run/misbehave ]; then
	%s
else
	echo '{"present":true,"n":1}'
fi
`

func TestMisbehavingPluginsHarmNothingElse(t *testing.T) {
	r := start(t)
	var resources []string
	for name, misdeed := range map[string]string{
		"hangs":   `(setsid sleep 7777 &); sleep 7777`,
		"floods":  `yes`,
		"lies":    `echo '{"present":true,"n":"one","hostname":"other"}'`,
		"eats":    `(head -c 100000000 /dev/zero; sleep 600) | tail`,
		"crashes": `kill -SEGV $$`,
		"kills":   `kill -KILL $PPID`,
	} {
		trigger := `"watch":["/run/misbehave"]`
		if name == "lies" {
			trigger = `"interval":5`
		}

		r.write("/etc/muster-agent/collections/"+name, fmt.Sprintf(moodyPlugin, trigger, misdeed))
		resources = append(resources, `{"collection":"plugin.`+name+`","name":"`+name+`","attributes":{"n":1}}`)
	}

	r.sh("chmod 755 /etc/muster-agent/collections/*")
	r.install(`{"name":"moody","resources":[` + strings.Join(resources, ",") + `]}`)
	r.sh("touch /run/misbehave; cp -a /etc/muster-agent/collections /etc/muster-agent/facts")
	r.waitSh("pgrep -xf 'sleep 7777'")
	r.install(`{"name":"other","files":[{"name":"f","path":"/srv/other"}]}`)
	r.sh("echo drift > /srv/other")
	r.waitMuster([]string{"drift", "list", host, "-o", "json"},
		"/srv/other", "printed more than 1 MiB", "wrong response to read", "more than 32 MiB", "SIGSEGV", "supervisor failed")
	r.waitMuster([]string{"host", "facts", host}, "plugin.floods.error", "plugin.lies.error", "debian")
	r.expect("systemctl show -P NRestarts muster-agent", "0")

	// Without the help of systemd, the plugin's processes end with the agent.
	r.write("/etc/systemd/system/muster-agent.service.d/kill.conf", "[Service]\nKillMode=process\n")
	r.sh("systemctl daemon-reload; rm /run/misbehave; kill -KILL $(systemctl show -P MainPID muster-agent)")
	r.waitSh("! pgrep -xf 'sleep 7777'")
	r.contains(r.waitDrift(1), "/srv/other")

	// A plugin prints both passwords while one replaces the other.
	r.write("/etc/muster-agent/collections/tells", `#!/bin/sh
case $1 in
describe) echo '{"schema":{"properties":{"word":{}}}}' ;;
read) echo '{"present":true,"word":"sesame"}' ;;
apply) echo "from sesame to $MUSTER_ATTR_word" >&2; exit 1 ;;
esac`)
	r.sh("chmod 755 /etc/muster-agent/collections/tells")
	r.install(`{"name":"tells","parameters":[{"name":"word","key":"word","value":"sesame","schema":{"secret":true}}],
		"resources":[{"collection":"plugin.tells","name":"a","attributes":{"word":"${word}"}}]}`)
	r.contains(r.musterFails("setting", "set", "word", "barley", "--host", host), "from *** to ***")
}

func TestShippedArchiveAndLinkAreWatchedAndRemoved(t *testing.T) {
	r := start(t)
	archive := r.guest.MustRun(t, "tar", "cz", "-C", "/", "etc/passwd", "etc/group")
	r.install(`{"name":"shop","files":[{"name":"a","path":"/srv/shop/shop.tgz"}],"resources":[
		{"collection":"archives","name":"code","attributes":{"path":"/srv/shop/releases/1","source":"/srv/shop/shop.tgz","strip":1}},
		{"collection":"links","name":"current","attributes":{"path":"/srv/shop/current","target":"releases/1"}}]}`, "a", archive)
	r.sh("rm /srv/shop/current/group; ln -sfn elsewhere /srv/shop/current")
	r.contains(r.waitDrift(2), "group (missing)", "elsewhere")
	r.muster("app", "uninstall", "shop", host)
	r.sh("test ! -e /srv/shop")

	// A new version is unpacked, and a risky one is undone.
	r.install(`{"name":"next","directories":[{"name":"d","path":"/srv/next"},{"name":"e","path":"/srv/now"}],
		"files":[{"name":"a","path":"/srv/next.tgz"}],"resources":[`+nextArchive+`]}`, "a", archive)
	upload := func(content string, flags ...string) []string {
		return append([]string{"app", "edit", "next", "--upload", "a=" + r.local("next.tgz", content)}, flags...)
	}
	second := r.guest.MustRun(t, "tar", "cz", "-C", "/", "etc/shells")
	r.contains(r.muster(upload(second, "--dry-run")...), "depends on /srv/next.tgz")
	r.muster(upload(second)...)
	r.muster("app", "edit", "next", "-f",
		r.local("edit.json", `{"risky":{"timeout":5,"check":["false"]}}`))
	r.contains(r.musterFails(upload(archive)...), "undone:")
	r.expect("ls /srv/next/etc", "shells")

	// A link takes the place of a directory.
	edit := r.local("edit.json", `{"risky":false,"directories":[{"name":"d","path":"/srv/next"}],
		"resources":[`+nextArchive+`,{"collection":"links","name":"now","attributes":{"path":"/srv/now","target":"next"}}]}`)
	r.contains(r.muster("app", "edit", "next", "-f", edit, "--dry-run"), "created")
	r.muster("app", "edit", "next", "-f", edit)
	if plan := r.muster("app", "uninstall", "next", host, "--dry-run"); strings.Contains(plan, "stays") {
		t.Error(plan)
	}

	r.muster("app", "uninstall", "next", host)
	r.sh("test ! -e /srv/next; test ! -L /srv/now")
}

const nextArchive = `{"collection":"archives","name":"code","attributes":{"path":"/srv/next","source":"/srv/next.tgz"}}`
