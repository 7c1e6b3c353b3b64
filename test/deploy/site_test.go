//go:build lab || load

package deploy_test

// applySiteScript plans and applies two versions of a site, and compares the result with the files of an agent. It
// needs a login, a host in the organization acme, and the agent's root directory in the variable root.
//
// One file is much larger than a proxy's buffer.
const applySiteScript = `
mkdir -p site/applications
cat >site/muster.yaml <<'END'
site: shop
organization: acme
settings: {release: one}
roles: {web: {hosts: "*", applications: [shop]}}
END
cat >site/applications/shop.yaml <<'END'
files:
  - {path: /srv/release, content: "${release}"}
  - {path: /srv/catalog, source: catalog}
END
seq 400000 >site/applications/catalog

muster plan site >plan
grep /srv/release plan
muster apply site --yes
cmp site/applications/catalog "$root/srv/catalog"
test "$(cat "$root/srv/release")" = one

sed -i 's/release: one/release: two/' site/muster.yaml
muster plan site -o markdown >plan
muster apply site --plan "$(sed -n 's/.* --plan //p' plan)"
test "$(cat "$root/srv/release")" = two
muster plan site --detailed-exitcode
rm -r site plan
`
