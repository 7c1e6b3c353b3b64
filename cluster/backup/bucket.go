// Package backup stores encrypted snapshots of a cluster in an S3 bucket, and also uploads its audit records.
package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/muster-hq/muster/fsm/seal"
)

// Location is a bucket, and a directory in it.
type Location struct {
	scheme, host, bucket string
	prefix               string // "" or ends with a slash
	option               string // starts the names of the options that configure it, such as --backup-url
}

// ParseLocation parses a URL of the form https://HOST/BUCKET/PREFIX, in which the prefix is optional and http is
// allowed too. Its errors don't quote the URL, which may contain a password. option is "backup" or "audit", and tells
// errors which options to name.
func ParseLocation(text, option string) (Location, error) {
	const form = "specify the endpoint, the bucket and an optional prefix, " +
		"like https://s3.eu-west-1.amazonaws.com/BUCKET/muster"
	u, err := url.Parse(text)
	if err == nil && u.User != nil {
		return Location{}, fmt.Errorf("it contains credentials: put them in a file and pass --%s-credentials-file", option)
	}

	isHTTP := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	if !isHTTP || u.Hostname() == "" || u.RawQuery != "" || u.Fragment != "" {
		return Location{}, errors.New(form)
	}

	loc := Location{scheme: u.Scheme, host: u.Host, option: option}
	loc.bucket, loc.prefix, _ = strings.Cut(strings.Trim(u.Path, "/"), "/")
	if err := s3utils.CheckValidBucketName(loc.bucket); err != nil {
		return Location{}, fmt.Errorf("%s: %s", strings.ToLower(err.Error()), form)
	}

	if loc.prefix == "" {
		return loc, nil
	}

	if !regexp.MustCompile(`^(\w[\w.=-]*/)+$`).MatchString(loc.prefix + "/") {
		return Location{}, errors.New("a prefix has letters, digits and _ . = - between single slashes")
	}

	loc.prefix += "/"
	return loc, nil
}

// String returns the URL, which ends with a slash.
func (l Location) String() string { return l.scheme + "://" + l.host + "/" + l.bucket + "/" + l.prefix }

// Credentials sign requests.
type Credentials struct{ id, secret, session string }

// ParseCredentials parses text in the format of ~/.aws/credentials, which must contain exactly one profile. It ignores
// section headers and unknown keys. Its errors never quote the text.
func ParseCredentials(text string) (Credentials, error) {
	var c Credentials
	fields := map[string]*string{
		"aws_access_key_id":     &c.id,
		"aws_secret_access_key": &c.secret,
		"aws_session_token":     &c.session,
	}

	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(line, "=")
		field := fields[strings.ToLower(strings.TrimSpace(name))]
		if field == nil {
			continue
		}

		// A repeated key means a second profile, and we can't tell which one is meant.
		if *field != "" {
			return Credentials{}, errors.New("it has several profiles: keep only the one for this bucket")
		}

		*field = strings.TrimSpace(value)
	}

	if c.id == "" || c.secret == "" {
		return Credentials{}, errors.New("it must have the lines aws_access_key_id = ID and aws_secret_access_key = SECRET")
	}

	return c, nil
}

// Object is a backup in a bucket. Its name contains all fields but the size.
type Object struct {
	Name    string    `json:"name"`
	Cluster string    `json:"cluster"` // the beginning of its id
	Time    time.Time `json:"time"`
	Key     string    `json:"key"` // id of the cluster key that encrypts it
	Bytes   int64     `json:"bytes"`
}

const (
	namePrefix = "muster-"
	nameSuffix = ".snapshot.age"
	nameTime   = "20060102T150405.000Z"
)

func newObject(cluster string, at time.Time, key string) Object {
	o := Object{Cluster: cluster[:min(8, len(cluster))], Time: at.UTC().Truncate(time.Millisecond), Key: key}
	o.Name = namePrefix + o.Time.Format(nameTime) + "-" + o.Cluster + "-" + o.Key + nameSuffix
	return o
}

// parseName returns false for a name that newObject does not make.
func parseName(name string) (Object, bool) {
	parts := strings.Split(strings.TrimSuffix(name, nameSuffix), "-")
	if len(parts) != 4 {
		return Object{}, false
	}

	at, err := time.Parse(nameTime, parts[1])
	o := newObject(parts[2], at, parts[3])
	return o, err == nil && o.Name == name && strings.Trim(o.Cluster+o.Key, "0123456789abcdefABCDEF") == ""
}

// Bucket reads and writes the backups at a Location.
type Bucket struct {
	at        Location
	client    *minio.Client
	transport *http.Transport
}

// Open returns the bucket without connecting to it. With the region "", the server is asked for it.
func Open(at Location, region string, c Credentials) (*Bucket, error) {
	transport, err := minio.DefaultTransport(at.scheme == "https")
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", at, err)
	}

	client, err := minio.New(at.host, &minio.Options{
		Creds:      credentials.NewStaticV4(c.id, c.secret, c.session),
		Secure:     at.scheme == "https",
		Region:     region,
		Transport:  transport,
		MaxRetries: 3,
	})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", at, err)
	}

	return &Bucket{at: at, client: client, transport: transport}, nil
}

// Close closes idle connections.
func (b *Bucket) Close() { b.transport.CloseIdleConnections() }

// partSize is the memory that an upload takes. S3 allows 10,000 parts, so a backup can have 78 GiB.
const partSize = 8 << 20

// Upload encrypts what save writes, and stores it as a backup of a cluster. If anything fails, no object is created.
func (b *Bucket) Upload(
	ctx context.Context, cluster string, at time.Time, key *seal.Key, save func(io.Writer) error,
) (Object, error) {
	o := newObject(cluster, at, key.ID())
	r, w := io.Pipe()
	saved := make(chan struct{})
	go func() {
		defer close(saved)
		w.CloseWithError(encrypt(w, key, save))
	}()

	info, err := b.client.PutObject(ctx, b.at.bucket, b.at.prefix+o.Name, r, -1,
		minio.PutObjectOptions{PartSize: partSize, SendContentMd5: true})
	r.Close()
	<-saved
	if err != nil {
		return Object{}, fmt.Errorf("upload to %s: %w", b.at, b.explain(err))
	}

	o.Bytes = info.Size
	return o, nil
}

// Create stores data, unencrypted, as a new object. If the name is taken, it succeeds and leaves that object alone.
func (b *Bucket) Create(ctx context.Context, name, contentType string, data []byte) error {
	// A bucket with object lock requires the checksum.
	options := minio.PutObjectOptions{ContentType: contentType, SendContentMd5: true}
	options.SetMatchETagExcept("*")

	_, err := b.client.PutObject(ctx, b.at.bucket, b.at.prefix+name, bytes.NewReader(data), int64(len(data)), options)
	if err != nil && minio.ToErrorResponse(err).StatusCode != http.StatusPreconditionFailed {
		return fmt.Errorf("upload to %s: %w", b.at, b.explain(err))
	}

	return nil
}

// encrypt never returns io.EOF or io.ErrUnexpectedEOF, which the upload would take for the end of the backup.
func encrypt(w io.Writer, key *seal.Key, save func(io.Writer) error) (err error) {
	defer func() {
		if err != nil {
			err = errors.New("write the backup: " + err.Error())
		}
	}()

	clear, err := key.EncryptBackup(w)
	if err != nil {
		return err
	}

	if err := save(clear); err != nil {
		return err
	}

	return clear.Close()
}

// List returns the backups of all clusters, the oldest first. It ignores objects with other names.
func (b *Bucket) List(ctx context.Context) ([]Object, error) {
	var all []Object
	for info := range b.client.ListObjectsIter(ctx, b.at.bucket,
		minio.ListObjectsOptions{Prefix: b.at.prefix + namePrefix}) {
		if info.Err != nil {
			return nil, fmt.Errorf("list %s: %w", b.at, b.explain(info.Err))
		}

		if o, ok := parseName(strings.TrimPrefix(info.Key, b.at.prefix)); ok {
			o.Bytes = info.Size
			all = append(all, o)
		}
	}

	slices.SortFunc(all, func(x, y Object) int { return cmp.Compare(x.Name, y.Name) })
	return all, ctx.Err()
}

// Download copies a backup to w, still encrypted.
func (b *Bucket) Download(ctx context.Context, o Object, w io.Writer) error {
	r, err := b.client.GetObject(ctx, b.at.bucket, b.at.prefix+o.Name, minio.GetObjectOptions{})
	if err != nil {
		return fmt.Errorf("download %s%s: %w", b.at, o.Name, b.explain(err))
	}

	defer r.Close() //nolint:errcheck // read only

	if _, err := io.Copy(w, r); err != nil {
		return fmt.Errorf("download %s%s: %w", b.at, o.Name, b.explain(err))
	}

	return nil
}

// DeleteOld deletes backups so that keep remain, of which newest is always one. It considers only those whose key is in
// own: a cluster that was restored from another has the same id, but other keys.
func (b *Bucket) DeleteOld(ctx context.Context, newest Object, keep int, own *seal.Keyring) error {
	all, err := b.List(ctx)
	if err != nil {
		return err
	}

	for _, o := range expired(all, newest, keep, own) {
		if err := b.client.RemoveObject(ctx, b.at.bucket, b.at.prefix+o.Name, minio.RemoveObjectOptions{}); err != nil {
			return fmt.Errorf("delete %s%s: %w", b.at, o.Name, b.explain(err))
		}
	}

	// A leader that stops during an upload leaves parts. Errors are ignored, since not every server or policy allows this.
	for upload := range b.client.ListIncompleteUploads(ctx, b.at.bucket, b.at.prefix+namePrefix, true) {
		if o, ok := parseName(strings.TrimPrefix(upload.Key, b.at.prefix)); ok &&
			own.Has(o.Key) && o.Time.Before(newest.Time) {
			_ = b.client.RemoveIncompleteUpload(ctx, b.at.bucket, upload.Key)
		}
	}

	return nil
}

// expired returns the backups that DeleteOld should delete, given all backups sorted oldest first. It spares backups
// later than newest, which the next leader may have written. It also spares the last backup under each earlier key: if
// the keys weren't exported after a rotation, no later backup can be restored.
func expired(all []Object, newest Object, keep int, own *seal.Keyring) []Object {
	older := slices.DeleteFunc(slices.Clone(all), func(o Object) bool {
		return !own.Has(o.Key) || o.Cluster != newest.Cluster || !o.Time.Before(newest.Time)
	})
	last := map[string]string{} // name by key
	for _, o := range older {
		last[o.Key] = o.Name
	}

	return slices.DeleteFunc(older[:max(len(older)-max(keep-1, 0), 0)], func(o Object) bool {
		return o.Key != newest.Key && last[o.Key] == o.Name
	})
}

// explain adds the remedy to an error of the server.
func (b *Bucket) explain(err error) error {
	code := minio.ToErrorResponse(err).Code
	remedy := map[string]string{
		"NoSuchBucket":                 "create the bucket, or correct --backup-url",
		"InvalidAccessKeyId":           "correct --backup-credentials-file",
		"SignatureDoesNotMatch":        "correct --backup-credentials-file",
		"ExpiredToken":                 "renew --backup-credentials-file",
		"AccessDenied":                 "check --backup-credentials-file, and that key's permissions for the bucket",
		"AuthorizationHeaderMalformed": "check --backup-region",
		"RequestTimeTooSkewed":         "correct this machine's clock",
	}[code]

	if remedy == "" {
		return err
	}

	return fmt.Errorf("%s: %s", code, strings.ReplaceAll(remedy, "--backup-", "--"+b.at.option+"-"))
}
