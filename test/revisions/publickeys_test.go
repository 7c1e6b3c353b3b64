package revisions

import (
	"net/http"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/sshkey"
)

func backupApplication() request {
	return createApplication(object{
		"format":     2,
		"name":       "backup",
		"parameters": []object{{"key": "backup_key", "generate": "ssh"}},
		"files":      []object{{"name": "conf", "path": fileOf("backup"), "content": "${backup_key}"}},
	})
}

func listKeys(selector, publicKey string) request {
	return putSetting(org, object{"key": "peers", "hosts": selector, "publicKey": publicKey})
}

// addBackupServer adds a host to Prod whose file has the public keys of the hosts with the application backup.
func (s *shop) addBackupServer(selector string) *machine {
	s.t.Helper()
	s.do(backupApplication())

	// A handler would fail whenever a random key happens to contain the word "bad".
	server := application("lb")
	delete(server, "handlers")
	delete(server, "resources")
	s.do(site(
		createApplication(server), setTemplate("lb", "keys<#list peers as peer> ${peer.publicKey}</#list>"),
		createRole("lb", "label.tier:lb", "lb"), listKeys(selector, "backup:backup_key"),
	))
	return s.addHost("Prod", "lb1", "lb")
}

// expectKeys checks that a server has exactly the public keys for the private keys on some machines.
func (s *shop) expectKeys(server *machine, clients ...*machine) {
	s.t.Helper()
	want := "keys"
	for _, client := range clients {
		signer, err := ssh.ParsePrivateKey([]byte(client.files[fileOf("backup")]))
		s.must(err)
		want += " " + strings.TrimSpace(string(ssh.MarshalAuthorizedKey(signer.PublicKey())))
	}

	s.expectFile("lb", want, server)
}

func TestListHasTheKeysThatMachinesHaveReceived(t *testing.T) {
	s := newShop(t)
	server := s.addBackupServer("role:web")
	for _, m := range []*machine{s.p1, s.p2, s.s1} {
		s.do(install(m, "backup"))
	}

	s.expectKeys(server, s.p1, s.p2)
	if s.p1.files[fileOf("backup")] == s.p2.files[fileOf("backup")] {
		t.Fatal("two hosts have the same key")
	}

	own := sshkey.Generate()
	s.setOffline(s.p1, true)
	s.do(setSecret(s.p1.path(), "backup_key", strings.TrimSpace(own)))
	s.expectKeys(server, s.p1, s.p2)
	s.reconnect(s.p1)
	s.expectFile("backup", own, s.p1)
	s.expectKeys(server, s.p1, s.p2)

	s.p1.unwritable = fileOf("backup")
	s.do(setSecret(s.p1.path(), "backup_key", sshkey.Generate()))
	s.expectFile("backup", own, s.p1)
	s.expectKeys(server, s.p1, s.p2)

	s.do(uninstall(s.p2, "backup"))
	s.expectKeys(server, s.p1)
}

func TestOutcomeWaitsForTheReadersOfAKeyThatAnActionReplaces(t *testing.T) {
	s := newShop(t)
	server := s.addBackupServer("role:web")
	s.do(install(s.p1, "backup"))
	s.do(setSecret(s.p1.path(), "backup_key", sshkey.Generate()))
	s.expectKeys(server, s.p1)

	s.setOffline(server, true)
	id := s.do(action("name:p1", "unset", object{"key": "backup_key"}))
	s.expectOutcome(id, model.OutcomeBlocked)

	s.reconnect(server)
	s.expectOutcome(id, model.OutcomeSucceeded)
	s.expectKeys(server, s.p1)
}

func TestReaderKeepsItsKeysWhileTheirRemovalIsHeld(t *testing.T) {
	s := newShop(t)
	server := s.addBackupServer("role:web")
	id := s.hold(site(listKeys("role:web", ""), setTemplate("lb", balancerTemplate("L2"))))
	s.do(install(s.p1, "backup"))
	s.expectKeys(server, s.p1)
	s.do(control(id, "resume"))
	s.expectFile("lb", "L2 p1 p2 p3", server)
}

func TestMistakesWithPublicKeysAreRefused(t *testing.T) {
	s := newShop(t)
	s.addBackupServer("role:web")
	s.do(install(s.p1, "backup"))
	parameter := org + "/applications/backup/parameters/backup_key"
	for _, test := range []struct {
		request request
		want    string
	}{
		{listKeys("", "backup:backup_key"), "only a host list can have publicKey"},
		{listKeys("role:web", "backup_key"), "must be APPLICATION:PARAMETER"},
		{listKeys("role:web", "other:backup_key"), `application "other" not found`},
		{site(listKeys("role:web", "web:v")), `no parameter "v" with generate: ssh`},
		{setSecret(s.p1.path(), "backup_key", "hunter2"), "not an Ed25519 private key"},
		{setSecret(s.p1.path(), "backup:backup_key", "hunter2"), "not an Ed25519 private key"},
		{setTemplate("backup", "nothing"), "never reads"},
		{request{"PUT", parameter, object{"generate": 32}}, "would no longer work"},
		{request{"PUT", parameter, object{"generate": -1}}, "generate must be ssh, or a length"},
		{request{"PUT", org + "/applications/backup", object{"name": "other"}}, "would no longer work"},
	} {
		if got := s.try(test.request); got.isSuccess() || !strings.Contains(got.message(), test.want) {
			t.Errorf("got %d %.300s, want %q", got.status, got.body, test.want)
		}
	}

	s.do(setSecret(org, "password", "hunter2"))
	s.do(putSetting(s.p1.path(), object{"key": "backup_key", "value": object{"$setting": "password"}}))
	s.expectNever("hunter2", s.machines...)
}

func TestReplacingAListedKeyNeedsItsReadersDeployer(t *testing.T) {
	s := newShop(t)
	server := s.addBackupServer("env:Staging")
	referring := s.addHost("Staging", "s2", "web")
	outsider := s.addHost("Staging", "s3", "web")
	s.do(setSecret(staging, "spare_key", sshkey.Generate()))
	s.do(putSetting(referring.path(), object{"key": "backup_key", "value": object{"$setting": "spare_key"}}))
	s.do(install(s.s1, "backup"))
	s.do(install(referring, "backup"))
	s.expectKeys(server, s.s1, referring)
	s.addDana()
	s.forget()

	restore := s.as("dana")
	for name, attack := range map[string]request{
		"host setting":        setSecret(s.s1.path(), "backup_key", sshkey.Generate()),
		"environment setting": setSecret(staging, "backup_key", sshkey.Generate()),
		"generated secret":    setSecret(s.s1.path(), "backup:backup_key", sshkey.Generate()),
		"deletion":            unset(s.s1.path(), "backup:backup_key"),
		"reference":           setSecret(staging, "spare_key", sshkey.Generate()),
		"installation":        install(outsider, "backup"),
		"uninstallation":      uninstall(s.s1, "backup"),
		"role":                createRole("more", "env:Staging", "backup"),
		"action":              action("name:s3", "install", object{"application": "backup"}),
	} {
		if got := s.try(attack); got.status != http.StatusForbidden {
			t.Errorf("%s: got %d %.200s, want 403", name, got.status, got.body)
		}
	}

	s.do(set(staging, "v", "unrelated"))
	s.expectUntouched(server)
	restore()

	// Without env:, the server sees only the members in its own environment.
	s.do(listKeys("role:web", "backup:backup_key"))
	s.doAs("dana", setSecret(s.s1.path(), "backup_key", sshkey.Generate()))
	s.expectKeys(server)
}
