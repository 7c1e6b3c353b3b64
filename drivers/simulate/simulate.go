// Package simulate is a driver that simulates machines for demonstrations and tests. Each machine is a real agent that
// runs inside this process and manages its own directory. Files are real, but packages, services, users and groups are
// only recorded, and no programs are executed.
package simulate

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/resource/simulated"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// Options configures a Driver.
type Options struct {
	Dir     string   // holds the machines; it is created if missing, and no other process may use it
	URLs    []string // of the bus
	Log     *slog.Logger
	Version string // that the agents report
	// Check is the interval of the agents' periodic checks; 0 means the agent's default.
	Check time.Duration
}

// Driver simulates machines. It is safe for concurrent use, and may be shared by all nodes of a process.
type Driver struct {
	o    Options
	ctx  context.Context // of the agents
	stop context.CancelFunc

	mu       sync.Mutex
	machines map[string]*machine // by key
	images   []model.Image
	keys     map[string]*sync.Mutex
}

// record is the stored part of a machine.
type record struct {
	Key        string            `json:"key"`
	Owner      drivers.Owner     `json:"owner"`
	Host       string            `json:"host"`
	Token      string            `json:"token"` // secret; "" if the machine has no agent
	State      drivers.State     `json:"state"`
	Properties map[string]string `json:"properties"`
}

// machine is a simulated machine. Its directory holds the record, the agent's state, and root, the tree that the agent
// manages.
type machine struct {
	record
	dir  string
	stop func() // stops the agent and waits for it; nil if it is not running
}

const (
	recordFile   = "machine.json"
	imagesFile   = "images.json"
	destroyedDir = "destroyed"
)

// New loads the machines from o.Dir, and starts the agents of those that were running.
func New(o Options) (*Driver, error) {
	ctx, stop := context.WithCancel(context.Background())
	d := &Driver{o: o, ctx: ctx, stop: stop, machines: map[string]*machine{}, keys: map[string]*sync.Mutex{}}
	if err := os.MkdirAll(filepath.Join(o.Dir, destroyedDir), 0o700); err != nil {
		stop()
		return nil, fmt.Errorf("create the directory of simulated machines: %w", err)
	}

	if err := errors.Join(d.loadImages(), d.loadMachines()); err != nil {
		stop()
		return nil, err
	}

	for _, m := range d.machines {
		if m.State == drivers.Running {
			d.start(m)
		}
	}

	return d, nil
}

func (d *Driver) loadImages() error {
	if err := atomicfile.ReadJSON(filepath.Join(d.o.Dir, imagesFile), &d.images); err != nil {
		return fmt.Errorf("read the images of simulated machines: %w", err)
	}

	return nil
}

// loadMachines reads the stored record of every machine, without starting agents. It skips directories that have no
// record, such as the one for tombstones.
func (d *Driver) loadMachines() error {
	entries, err := os.ReadDir(d.o.Dir)
	if err != nil {
		return fmt.Errorf("read the directory of simulated machines: %w", err)
	}

	for _, e := range entries {
		m := &machine{dir: filepath.Join(d.o.Dir, e.Name())}
		b, err := os.ReadFile(filepath.Join(m.dir, recordFile))
		if !e.IsDir() || errors.Is(err, fs.ErrNotExist) {
			continue
		}

		if err != nil {
			return fmt.Errorf("simulated machine %s: %w", e.Name(), err)
		}

		if err := json.Unmarshal(b, &m.record); err != nil {
			return fmt.Errorf("simulated machine %s: %w", e.Name(), err)
		}

		d.machines[m.Key] = m
	}

	return nil
}

// Close stops all agents, as if the machines lost power, and waits for them. It keeps their directories.
func (d *Driver) Close() {
	d.stop()
	d.mu.Lock()
	all := slices.Collect(maps.Values(d.machines))
	d.mu.Unlock()
	for _, m := range all {
		unlock := d.lock(m.Key)
		d.halt(m)
		unlock()
	}
}

// lock locks the machine with a key, which need not exist yet, and returns the function that unlocks it.
func (d *Driver) lock(key string) (unlock func()) {
	d.mu.Lock()
	l := d.keys[key]
	if l == nil {
		l = &sync.Mutex{}
		d.keys[key] = l
	}

	d.mu.Unlock()
	l.Lock()
	return l.Unlock
}

func (d *Driver) machine(key string) *machine {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machines[key]
}

// Describe implements drivers.Driver.
func (d *Driver) Describe() drivers.Description {
	return drivers.Description{
		Name:         "Simulation",
		Text:         "machines that are agents in this process",
		EnrollWithin: 10 * time.Minute,
		StopWithin:   time.Minute,
	}
}

// dirOf returns the directory of a machine. It hashes the key, which may not be a safe file name.
func (d *Driver) dirOf(key string) string {
	sum := sha256.Sum256([]byte(key))
	return filepath.Join(d.o.Dir, hex.EncodeToString(sum[:8]))
}

func (d *Driver) tombstone(key string) string {
	return filepath.Join(d.o.Dir, destroyedDir, filepath.Base(d.dirOf(key)))
}

// Create implements drivers.Driver.
func (d *Driver) Create(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	return d.create(ctx, c, s, nil)
}

// Attach implements drivers.Attacher. It starts simulating a machine with the given properties.
func (d *Driver) Attach(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	return d.create(ctx, c, s, c.Properties)
}

// create creates a simulated machine and starts its agent, or returns the machine that already has the call's key.
// props overrides the generated properties. A key that was destroyed leaves a tombstone file and is refused with a
// final error, so that a delayed call cannot bring the machine back.
func (d *Driver) create(
	ctx context.Context, c drivers.Call, s drivers.Spec, props map[string]string,
) (drivers.Machine, error) {
	if c.Key == "" || s.Host == "" || s.Token == "" {
		return drivers.Machine{}, drivers.Final(errors.New("a machine needs a key, a host and a token"))
	}

	// Serialize the calls for this machine. d.mu protects only the maps.
	defer d.lock(c.Key)()

	if err := ctx.Err(); err != nil {
		return drivers.Machine{}, err
	}

	if m := d.machine(c.Key); m != nil {
		return m.report(), nil
	}

	if _, err := os.Lstat(d.tombstone(c.Key)); err == nil {
		return drivers.Machine{}, drivers.Final(errors.New("the machine was destroyed"))
	}

	m := &machine{
		dir: d.dirOf(c.Key),
		record: record{
			Key:        c.Key,
			Owner:      c.Owner,
			Host:       s.Host,
			Token:      s.Token,
			State:      drivers.Running,
			Properties: facts(c.Key, s.Host, props),
		},
	}

	// start runs no agent for a machine without a token.
	if s.Agentless {
		m.Token = ""
	}

	if err := os.MkdirAll(filepath.Join(m.dir, "root"), 0o700); err != nil {
		return drivers.Machine{}, fmt.Errorf("create the machine's directory: %w", err)
	}

	if err := m.save(); err != nil {
		return drivers.Machine{}, err
	}

	d.mu.Lock()
	d.machines[c.Key] = m
	d.mu.Unlock()
	d.start(m)
	return m.report(), nil
}

// facts returns the properties of a machine, which its agent also reports as facts. The address is derived from the
// key.
func facts(key, host string, given map[string]string) map[string]string {
	sum := sha256.Sum256([]byte(key))
	out := map[string]string{
		"hostname":     host,
		"ip.eth0":      fmt.Sprintf("10.%d.%d.%d", sum[0], sum[1], 1+sum[2]%254),
		"architecture": "amd64",
		"kernelName":   "linux",
		"os":           simulated.OS,
		"osVersion":    simulated.OSVersion,
		"simulated":    "true",
	}

	maps.Copy(out, given)
	return out
}

func (m *machine) save() error {
	if err := atomicfile.WriteJSON(filepath.Join(m.dir, recordFile), m.record); err != nil {
		return fmt.Errorf("save the machine: %w", err)
	}

	return nil
}

func (m *machine) report() drivers.Machine {
	return drivers.Machine{
		Handle:     filepath.Base(m.dir),
		State:      m.State,
		Properties: maps.Clone(m.Properties),
		Booted:     m.Token == "",
	}
}

// Status implements drivers.Driver.
func (d *Driver) Status(_ context.Context, c drivers.Call) (drivers.Machine, error) {
	defer d.lock(c.Key)()
	if m := d.machine(c.Key); m != nil {
		return m.report(), nil
	}

	return drivers.Machine{State: drivers.Gone}, nil
}

// Destroy implements drivers.Driver. It stops the agent and deletes the machine's directory. It first writes a
// tombstone, even if the machine does not exist, so that a delayed Create is refused.
func (d *Driver) Destroy(_ context.Context, c drivers.Call) error {
	if c.Key == "" {
		return drivers.Final(errors.New("the key of the machine is missing"))
	}

	defer d.lock(c.Key)()

	if err := os.WriteFile(d.tombstone(c.Key), nil, 0o600); err != nil {
		return fmt.Errorf("mark the machine as destroyed: %w", err)
	}

	m := d.machine(c.Key)
	if m == nil {
		return nil
	}

	d.halt(m)
	if err := os.RemoveAll(m.dir); err != nil {
		return fmt.Errorf("remove the machine's directory: %w", err)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.machines, c.Key)
	return nil
}

// Power implements drivers.Power. It stores the machine's new state, and starts or stops its agent to match. Pausing
// stops the agent just as powering off does, and the agent later resumes from its journal.
func (d *Driver) Power(_ context.Context, c drivers.Call, a drivers.Action) error {
	defer d.lock(c.Key)()

	m := d.machine(c.Key)
	if m == nil {
		return drivers.Final(errors.New("there is no such machine"))
	}

	state := map[drivers.Action]drivers.State{
		drivers.Start:  drivers.Running,
		drivers.Resume: drivers.Running,
		drivers.Pause:  drivers.Paused,
		drivers.Stop:   drivers.Stopped,
		drivers.Off:    drivers.Stopped,
		drivers.Reboot: drivers.Running,
	}[a]

	if state == "" {
		return drivers.Final(fmt.Errorf("there is no power action %q", a))
	}

	m.State = state
	if err := m.save(); err != nil {
		return err
	}

	if a == drivers.Reboot {
		d.halt(m)
	}

	if state == drivers.Running {
		d.start(m)
	} else {
		d.halt(m)
	}

	return nil
}

// Console implements drivers.Consoler. It returns a plausible address, on which nothing listens.
func (d *Driver) Console(_ context.Context, c drivers.Call) (drivers.Console, error) {
	defer d.lock(c.Key)()

	m := d.machine(c.Key)
	if m == nil || m.State != drivers.Running {
		return drivers.Console{}, nil
	}

	return drivers.Console{Host: m.Properties["ip.eth0"], Port: "5900"}, nil
}

// Images implements drivers.Imager.
func (d *Driver) Images(context.Context, drivers.Call) ([]model.Image, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.images), nil
}

// ImageParameters implements drivers.Imager.
func (d *Driver) ImageParameters() []model.Parameter {
	return []model.Parameter{{
		Name:        "Comment",
		Key:         "comment",
		Description: "what the image is for",
		Value:       json.RawMessage(`""`),
		Schema:      json.RawMessage(`{"type":"string"}`),
	}}
}

// CreateImage implements drivers.Imager. It only adds the image to a stored list, and copies no data. The id is derived
// from the machine and the image's name, so a repeated call finds the image and does nothing.
func (d *Driver) CreateImage(_ context.Context, c drivers.Call, image model.Image) error {
	if d.machine(c.Key) == nil {
		return drivers.Final(errors.New("there is no such machine"))
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	sum := sha256.Sum256([]byte(c.Key + "/" + image.Name))
	image.ID = hex.EncodeToString(sum[:8])
	if slices.ContainsFunc(d.images, func(o model.Image) bool { return o.ID == image.ID }) {
		return nil
	}

	// Change d.images only after the new list is saved.
	all := append(slices.Clone(d.images), image)
	if err := atomicfile.WriteJSON(filepath.Join(d.o.Dir, imagesFile), all); err != nil {
		return fmt.Errorf("save the image: %w", err)
	}

	d.images = all
	return nil
}

// Discover implements drivers.Discoverer. It lists the simulated machines of all organizations, sorted by key.
func (d *Driver) Discover(context.Context, drivers.Call) ([]drivers.Found, error) {
	d.mu.Lock()
	all := slices.Sorted(maps.Keys(d.machines))
	d.mu.Unlock()
	var out []drivers.Found
	for _, key := range all {
		// A machine's state is protected by its own lock, and the machine may have been destroyed in the meantime.
		unlock := d.lock(key)
		if m := d.machine(key); m != nil {
			status := m.report()
			out = append(out, drivers.Found{
				Kind:       drivers.KindMachine,
				ID:         key,
				Name:       m.Host,
				Key:        key,
				Owner:      m.Owner,
				Handle:     status.Handle,
				State:      status.State,
				Properties: status.Properties,
			})
		}

		unlock()
	}

	return out, nil
}

// Delete implements drivers.Deleter.
func (d *Driver) Delete(ctx context.Context, c drivers.Call, f drivers.Found) error {
	if m := d.machine(f.Key); m != nil && m.Owner.Organization != c.Owner.Organization {
		return drivers.Final(errors.New("the machine belongs to another organization"))
	}

	c.Key = f.Key
	return d.Destroy(ctx, c)
}
