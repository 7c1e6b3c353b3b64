//go:build lab

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster/backup"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

const s3Secret = "the-secret-of-the-bucket"

// s3Server is SeaweedFS, which checks signatures, with the bucket "backups".
type s3Server struct {
	*minio.Client
	t   *testing.T
	url string // of the bucket
}

func startS3(t *testing.T) s3Server {
	weed := filepath.Join(testenv.Conda(t, "seaweedfs"), "weed")
	dir := t.TempDir()
	ports := testPorts(t, 8)
	users := textFile(t, "s3.json",
		`{"identities": [{"name": "muster", "credentials": [{"accessKey": "muster", "secretKey": "`+s3Secret+`"}],
		"actions": ["Admin", "Read", "Write", "List"]}]}`)
	args := []string{
		"server", "-dir=" + dir, "-ip=" + loopback, "-s3", "-s3.config=" + users,
		"-s3.port.iceberg=0", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=100", "-volume.max=30", "-volume.minFreeSpace=0",
		"-filer.localSocket=" + dir + "/f", "-s3.localSocket=" + dir + "/s",
	}

	for i, part := range []string{"s3", "master", "volume", "filer"} {
		_, port, _ := net.SplitHostPort(ports[2*i])
		_, grpc, _ := net.SplitHostPort(ports[2*i+1])
		args = append(args, "-"+part+".port="+port, "-"+part+".port.grpc="+grpc)
	}

	cmd := exec.Command(weed, args...)
	log := &output{}
	cmd.Dir = dir
	cmd.Stderr = log
	must(t, site.StartChild(cmd))
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("SeaweedFS said:\n%s", log)
		}
	})

	client, err := minio.New(ports[0], &minio.Options{
		Creds:      credentials.NewStaticV4("muster", s3Secret, ""),
		MaxRetries: 1,
	})

	must(t, err)
	poll.Until(t, "a bucket that takes objects", func() bool {
		_ = client.MakeBucket(t.Context(), "backups", minio.MakeBucketOptions{}) // it may exist already
		_, err := client.PutObject(t.Context(), "backups", "ready",
			bytes.NewReader(make([]byte, 1<<16)), 1<<16, minio.PutObjectOptions{})
		return err == nil
	})

	return s3Server{client, t, "http://" + ports[0] + "/backups"}
}

func (s s3Server) put(name string, content []byte) {
	s.t.Helper()
	_, err := s.PutObject(s.t.Context(), "backups", name, bytes.NewReader(content),
		int64(len(content)), minio.PutObjectOptions{})
	must(s.t, err)
}

// names returns the objects below a prefix whose names contain a substring.
func (s s3Server) names(prefix, text string) (all []string) {
	s.t.Helper()
	for o := range s.ListObjectsIter(s.t.Context(), "backups", minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		must(s.t, o.Err)
		if strings.Contains(o.Key, text) {
			all = append(all, o.Key)
		}
	}

	return all
}

func TestBackupsInS3(t *testing.T) {
	t.Parallel()
	s := startS3(t)
	t.Run("LargeOneIsStoredWholeOrNotAtAll", func(t *testing.T) { s3Server{s.Client, t, s.url}.largeBackup() })
	t.Run("AuditRecordsArriveAndAreNeverReplaced", func(t *testing.T) { s3Server{s.Client, t, s.url}.exportAudit() })
	t.Run("BringBackDataAndAgentsAfterLossOfAllDisks", func(t *testing.T) { s3Server{s.Client, t, s.url}.loseAllDisks() })
}

func (s s3Server) exportAudit() {
	t := s.t
	options := []string{"--audit-url", s.url + "/audit", "--audit-credentials-file", textFile(t, "s3", s3Credentials(s3Secret))}
	n := startNode(t, "n1", options...)
	pw := n.passwordFile()
	n.do(pw, "org", "create", "acme")

	dir := t.TempDir()
	download := func() string {
		for _, name := range s.names("audit/", ".jsonl") {
			file := filepath.Join(dir, filepath.Base(name))
			must(t, s.FGetObject(t.Context(), "backups", name, file, minio.GetObjectOptions{}))
		}

		return auditFiles(t, dir)
	}

	poll.Until(t, "the record in the bucket", func() bool { return strings.Contains(download(), "organizations/acme") })
	if export := n.status(pw).AuditExport; export == nil || export.Batch == "" || export.Error != "" {
		t.Errorf("the status is %+v", export)
	}

	at, err := backup.ParseLocation(s.url+"/audit", "audit")
	must(t, err)
	login, err := backup.ParseCredentials(s3Credentials(s3Secret))
	must(t, err)
	bucket, err := backup.Open(at, "", login)
	must(t, err)
	defer bucket.Close()

	must(t, bucket.Create(t.Context(), filepath.Base(s.names("audit/", ".jsonl")[0]), spec.MediaLines, []byte("forged")))
	if strings.Contains(download(), "forged") {
		t.Error("an upload has replaced a batch")
	}

	expectIntactAudit(n, pw, dir)
}

func (s s3Server) largeBackup() {
	t := s.t
	key := seal.NewKey()
	ring := &seal.Keyring{}
	content := make([]byte, 9<<20)
	ring.Add(key)
	_, _ = rand.Read(content)
	at, err := backup.ParseLocation(s.url+"/large", "backup")
	must(t, err)
	login, err := backup.ParseCredentials(s3Credentials(s3Secret))
	must(t, err)
	bucket, err := backup.Open(at, "", login)
	must(t, err)
	defer bucket.Close()

	upload := func(end error) (backup.Object, error) {
		return bucket.Upload(t.Context(), "aa", time.Now(), key, func(w io.Writer) error {
			if _, err := w.Write(content); err != nil {
				return err
			}

			return end
		})
	}

	if _, err := upload(io.ErrUnexpectedEOF); err == nil || len(s.names("large/", "")) > 0 {
		t.Errorf("a snapshot that broke off: %v, %v", err, s.names("large/", ""))
	}

	o, err := upload(nil)
	must(t, err)
	var stored bytes.Buffer
	must(t, bucket.Download(t.Context(), o, &stored))
	size := int64(stored.Len())
	clear, err := ring.DecryptBackup(&stored)
	must(t, err)
	if got, err := io.ReadAll(clear); err != nil || !bytes.Equal(got, content) || o.Bytes != size {
		t.Errorf("%d bytes came back of %+v: %v", len(got), o, err)
	}

	abandoned := "large/muster-20200101T000000.000Z-aa-" + key.ID() + ".snapshot.age"
	_, err = minio.Core{Client: s.Client}.NewMultipartUpload(t.Context(), "backups", abandoned, minio.PutObjectOptions{})
	must(t, errors.Join(err, bucket.DeleteOld(t.Context(), o, 1, ring)))
	for upload := range s.ListIncompleteUploads(t.Context(), "backups", "large/", true) {
		t.Errorf("the parts of an upload are left: %+v", upload)
	}
}

// s3Status waits until a node's status of backups to S3 meets a condition.
func s3Status(n *node, pw, what string, done func(b spec.Backup, warnings string) bool) (b spec.Backup) {
	n.t.Helper()
	poll.Until(n.t, n.name+" to report "+what, func() bool {
		st := n.status(pw)
		b = st.Backups[len(st.Backups)-1]
		return b.Target == "s3" && done(b, strings.Join(st.Warnings, "\n"))
	})

	return b
}

// waitForBackup waits for a backup that begins after the call.
func waitForBackup(n *node, pw string) spec.Backup {
	n.t.Helper()
	now := time.Now()
	return s3Status(n, pw, "a new backup", func(b spec.Backup, warnings string) bool {
		at, _ := time.Parse("20060102T150405.000Z", strings.Split(b.File+"--", "-")[1])
		return at.After(now) && !strings.Contains(warnings, "S3")
	})
}

// moveLeadership makes another node the leader.
func (d *disaster) moveLeadership(pw string) {
	next := d.nodes[0]
	if next.status(pw).Leader == next.name {
		next = d.nodes[1]
	}

	next.makeLeader(pw, next.name)
}

// metrics waits until the metrics of all nodes contain texts.
func (d *disaster) metrics(n *node, texts ...string) {
	d.t.Helper()
	poll.Until(d.t, fmt.Sprint("the metrics ", texts), func() bool {
		d.run(n, asFormerAdministrator+"muster cluster debug bundle bundle.tar.gz --seconds 0")
		files := readBundle(d.t, filepath.Join(d.dir, "bundle.tar.gz"))
		return !slices.ContainsFunc(d.nodes, func(n *node) bool {
			return slices.ContainsFunc(texts, func(text string) bool {
				return !strings.Contains(files[n.name+"/metrics.txt"], text)
			})
		})
	})
}

// loseAllDisks runs the commands of the documentation's sections on restoring.
func (s s3Server) loseAllDisks() {
	t := s.t
	d := newDisaster(s.t)
	_, section, _ := strings.Cut(mustRead(t, filepath.Join(repository, "docs/reference/runbooks.md")), "### Restore from S3\n")
	fetch := strings.Replace(strings.Split(strings.Replace(section, "```sh\n", "```", 1), "```")[1],
		"https://s3.example.org/backups", s.url, 1)
	foreign := []string{
		"muster/muster-20200101T000000.000Z-0123abcd-0123456789abcdef.snapshot.age",
		"muster/muster-notes.txt",
		"muster/sub/muster-file",
	}

	for _, name := range foreign {
		s.put(name, []byte("not of this cluster"))
	}

	for _, n := range d.nodes {
		n.args = append(n.args, "--backup-url", s.url+"/muster", "--backup-credentials-file", "s3-credentials",
			"--backup-keep", "3", "--backup-every", "2s")
	}

	d.write("s3-credentials", s3Credentials("a wrong secret"))
	first, lose := d.startNodes("the secret of the first cluster")
	d.describe(first)
	pw := filepath.Join(d.dir, "password")
	for _, n := range d.nodes {
		s3Status(n, pw, "the failure", func(b spec.Backup, warnings string) bool {
			return b.Time == "" && b.Error != "" &&
				strings.Contains(warnings, "SignatureDoesNotMatch: correct --backup-credentials-file")
		})
	}

	d.metrics(first, `backup_last_success_timestamp_seconds{target="s3"} 0`, `backup_failing{target="s3"} 1`)
	d.write("s3-credentials", s3Credentials(s3Secret))
	d.startAgent("web", first)
	d.have("s3cret before", "web")
	oldest := waitForBackup(first, pw)
	d.metrics(first, `backup_last_success_timestamp_seconds{target="s3"} 1.`, `backup_failing{target="s3"} 0`)
	exportDue := func(want bool) {
		t.Helper()
		for _, n := range d.nodes {
			s3Status(n, pw, "the warning about the export", func(_ spec.Backup, warnings string) bool {
				return strings.Contains(warnings, "was not exported") == want
			})
		}
	}

	exportDue(true)
	d.run(first, "muster cluster key export stale.keys --clear --data /var/lib/muster")
	exportDue(false)

	_, export, _ := strings.Cut(d.backUp, "\n")
	staleKey := first.status(pw).Key.ID
	d.run(first, asFormerAdministrator+"muster cluster key rotate; muster setting set round rotated --detach")
	d.have("s3cret rotated", "web")
	d.moveLeadership(pw)
	waitForBackup(first, pw)
	exportDue(true)
	d.run(first, export)
	exportDue(false)
	key := first.status(pw).Key.ID
	poll.Until(t, "only the newest three backups, and one that the stale export opens", func() bool {
		return len(s.names("muster/", staleKey)) == 1 && len(s.names("muster/", key)) == 3
	})

	lose()
	for _, n := range d.nodes {
		n.args = append(n.args, "--backup-keep", "1", "--backup-every", "1h")
	}

	first, _ = d.startNodes("the secret of the second cluster")
	s3Status(first, first.passwordFile(), "a backup of the empty cluster",
		func(b spec.Backup, _ string) bool { return b.Time != "" })
	before := s.names("muster/", "")
	lost := s.names("muster/", key)
	if len(lost) < 3 {
		t.Fatalf("the new cluster has deleted backups of the lost one: %v", before)
	}

	d.moveLeadership(first.passwordFile())
	if out := d.run(first, fetch); !strings.Contains(out, "fetched "+filepath.Base(lost[len(lost)-1])) {
		t.Errorf("the newest of %v was not fetched:\n%s", lost, out)
	}

	if now := s.names("muster/", ""); !slices.Equal(now, before) ||
		slices.ContainsFunc(slices.Concat(foreign, lost), func(name string) bool {
			return !slices.Contains(now, name)
		}) {
		t.Errorf("before a change of leader the objects were %v, and are %v; all of %v and %v must stay",
			before, now, foreign, lost)
	}

	d.run(first, d.restore)
	if out := d.run(first, asFormerAdministrator+
		"muster setting show round; muster setting set round after --detach"); !strings.Contains(out, "rotated") {
		t.Errorf("the restored setting is\n%s", out)
	}

	d.have("s3cret after", "web")
	s.refusals(d, first, oldest.File, key)
}

// refusals tries keys and objects that must give no snapshot.
func (s s3Server) refusals(d *disaster, n *node, oldest, key string) {
	t := s.t
	file := "/media/safe/muster.backup"
	var all []backup.Object
	must(t, json.Unmarshal([]byte(d.run(n, "muster backup list -o json")), &all))
	name := all[slices.IndexFunc(all, func(o backup.Object) bool { return o.Key == key })].Name
	fails := func(command, want string) {
		t.Helper()
		out, err := d.shell(n, "muster backup "+command).CombinedOutput()
		if _, absent := os.Stat(filepath.Join(d.dir, "refused")); err == nil ||
			absent == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, %s; want %q", command, err, out, want)
		}
	}

	d.run(n, "muster cluster key export new.keys --clear --data /var/lib/muster")
	fails("verify "+file, "pass --key-file")
	fails("verify "+file+" --key-file new.keys", "does not decrypt")
	content := []byte(mustRead(t, d.dir+file))
	if bytes.Contains(content, []byte("acme")) {
		t.Error("the backup is not encrypted")
	}

	s.put("muster/"+oldest, []byte("a snapshot that anybody can write"))
	fails("fetch refused --key-file stale.keys", "pass a newer key export")
	fails("fetch refused "+oldest+" --key-file stale.keys", "it is not encrypted")
	s.put("muster/muster-2996"+name[len("muster-YYYY"):], content)
	fails("fetch refused --key-file /media/keys/muster.keys --passphrase-file passphrase", "is dated in the future")
	s.put("muster/"+name, content[:len(content)-1])
	fails(fmt.Sprintf("fetch refused %s --key-file /media/keys/muster.keys --passphrase-file passphrase", name),
		"cannot be restored")
}
