package pxe

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/pin/tftp/v3"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/panics"
)

// The builds of iPXE that firmware gets by TFTP.
const (
	BIOSFile = "undionly.kpxe"
	UEFIFile = "snponly.efi"
)

// Limits of the service, whose clients have no credentials.
const (
	maxTransfers   = 256 // by TFTP, at a time
	maxScripts     = 16  // being rendered
	maxIDLength    = 64
	requestTimeout = 20 * time.Second
)

// firstScript is the iPXE script that every machine receives first. It sends the machine's identity to the URL in %s
// and runs the response. It retries for a minute, in case the cluster has no leader. Strings are hex-encoded, because
// iPXE escapes neither & nor +.
const firstScript = `#!ipxe
set tries:int32 0
:ask
imgfetch --name muster %s&mac=${netX/mac}&platform=${platform}&uuid=${uuid}` +
	`&serial=${serial:hexraw}&manufacturer=${manufacturer:hexraw}&product=${product:hexraw} && goto run ||
inc tries
iseq ${tries} 30 && exit 1 ||
sleep 2
goto ask
:run
imgexec --autofree --replace muster
`

// diskScript boots from the local disk. With UEFI, iPXE cannot do that itself, so the script exits with status 1, which
// makes the firmware try its next boot entry. Status 0 would open the setup menu.
const diskScript = `#!ipxe
echo Muster: booting from the disk
iseq ${platform} efi && exit 1 ||
sanboot --no-describe --drive 0x80 || exit 1
`

// ScriptURL returns what iPXE has to load from a service at an address.
func ScriptURL(address netip.AddrPort) string { return "http://" + address.String() + "/boot.ipxe" }

// uefiURL returns what UEFI firmware that boots by HTTP has to load from a service at an address.
func uefiURL(address netip.AddrPort) string { return "http://" + address.String() + "/" + UEFIFile }

// ServiceConfig configures a Service.
type ServiceConfig struct {
	Address   netip.AddrPort // of HTTP; TFTP and DHCP use their standard ports
	ProxyDHCP bool
	IsSilent  func() bool // while it returns true, DHCP requests are ignored; it may be nil
	Dir       string      // has BIOSFile and UEFIFile
	// Script returns the script that starts a machine's installer, or nil if the machine is to boot from its disk.
	Script func(ctx context.Context, r drivers.BootRequest) ([]byte, error)
	// Unsupported receives the DHCP requests of firmware for which there is no boot file. It may be nil.
	Unsupported func(ctx context.Context, mac, firmware string) error
	Log         *slog.Logger
	Guard       *panics.Guard // lets a panic fail only its request; may be nil
}

// Service answers machines that boot from the network. It keeps nothing about them, so any number of nodes may serve
// one network.
type Service struct {
	cfg                ServiceConfig
	http               net.Listener
	tftp               net.PacketConn
	dhcp               []net.PacketConn
	transfers, scripts chan struct{}
	reporting          sync.Mutex // held while ServiceConfig.Unsupported runs
}

func newService(cfg ServiceConfig) *Service {
	return &Service{cfg: cfg, transfers: make(chan struct{}, maxTransfers), scripts: make(chan struct{}, maxScripts)}
}

// Listen opens the HTTP and TFTP ports of a boot service, and the DHCP ports if cfg.ProxyDHCP is set. It first checks
// that the iPXE files exist. Its errors name the server flag to change. Call Serve to start answering requests.
func Listen(cfg ServiceConfig) (*Service, error) {
	for _, name := range []string{BIOSFile, UEFIFile} {
		if _, err := os.Stat(filepath.Join(cfg.Dir, name)); err != nil {
			return nil, fmt.Errorf(
				"--pxe-listen needs iPXE; install the package ipxe, or name its directory with --ipxe-dir: %w", err)
		}
	}

	s := newService(cfg)
	if err := s.openPorts(cfg); err != nil {
		s.close()
		return nil, fmt.Errorf("the ports of --pxe-listen cannot be opened; they need an address of this node, "+
			"no other server for TFTP, and the capability CAP_NET_BIND_SERVICE: %w", err)
	}

	return s, nil
}

func (s *Service) openPorts(cfg ServiceConfig) (err error) {
	s.http, err = net.Listen("tcp4", cfg.Address.String())
	if err != nil {
		return err
	}

	// Firmware always uses TFTP's standard port.
	s.tftp, err = net.ListenPacket("udp4", netip.AddrPortFrom(cfg.Address.Addr(), 69).String())
	if err != nil || !cfg.ProxyDHCP {
		return err
	}

	return s.listenDHCP()
}

func (s *Service) close() {
	if s.http != nil {
		s.http.Close()
	}

	for _, conn := range append(s.dhcp, s.tftp) {
		if conn != nil {
			conn.Close()
		}
	}
}

// Serve answers HTTP, TFTP and DHCP requests until ctx ends or one of the servers fails. It then closes all ports and
// waits for the servers to stop. It returns nil if ctx was canceled.
func (s *Service) Serve(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	httpServer := &http.Server{
		Handler:        s.handler(),
		ReadTimeout:    requestTimeout,
		WriteTimeout:   2 * requestTimeout,
		MaxHeaderBytes: 8 << 10,
	}

	// The nil handler makes the server read-only.
	tftpServer := tftp.NewServer(s.sendFile, nil)
	tftpServer.SetTimeout(time.Second)
	var wg sync.WaitGroup
	wg.Go(func() { stop(httpServer.Serve(s.http)) })
	wg.Go(func() { stop(tftpServer.Serve(s.tftp)) })
	for _, conn := range s.dhcp {
		wg.Go(func() { stop(s.serveDHCP(ctx, conn)) })
	}

	<-ctx.Done()
	httpServer.Close()
	tftpServer.Shutdown()
	s.close()
	wg.Wait()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}

	return nil
}

func (s *Service) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /boot.ipxe", s.serveFirstScript)
	mux.HandleFunc("GET /machine.ipxe", s.serveScript)
	mux.HandleFunc("GET /"+UEFIFile, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/efi")
		http.ServeFile(w, r, filepath.Join(s.cfg.Dir, UEFIFile))
	})

	return mux
}

// sendFile sends a build of iPXE by TFTP.
func (s *Service) sendFile(name string, to io.ReaderFrom) (err error) {
	defer s.cfg.Guard.Catch(&err)

	name = strings.TrimSuffix(name, "\xff") // some firmware reads on into the end mark of the DHCP options
	name = strings.TrimPrefix(name, "/")
	if name != BIOSFile && name != UEFIFile {
		return errors.New("file not found")
	}

	select {
	case s.transfers <- struct{}{}:
		defer func() { <-s.transfers }()
	default:
		return errors.New("too many transfers")
	}

	file, err := os.Open(filepath.Join(s.cfg.Dir, name))
	if err != nil {
		s.cfg.Log.Warn("iPXE cannot be read", "error", err)
		return errors.New("file not found")
	}

	defer file.Close()
	_, err = to.ReadFrom(file)
	return err
}

// bootURL returns the start of the address at which one boot asks for its script. It uses the host that the machine has
// reached, which may be a load balancer.
func (s *Service) bootURL(r *http.Request, id string) string {
	return "http://" + cmp.Or(r.Host, s.cfg.Address.String()) + "/machine.ipxe?boot=" + url.QueryEscape(id)
}

func (s *Service) serveFirstScript(w http.ResponseWriter, r *http.Request) {
	writeScript(w, fmt.Appendf(nil, firstScript, s.bootURL(r, rand.Text())))
}

// serveScript answers the second request of a boot, in which the machine identifies itself. It returns the installer
// script, or a script that boots from the disk. If no decision is possible now, it responds with status 503, and
// firstScript asks again.
func (s *Service) serveScript(w http.ResponseWriter, r *http.Request) {
	req, ok := parseRequest(r.URL.Query())
	if !ok || r.Method != http.MethodGet {
		http.Error(w, "begin with /boot.ipxe", http.StatusBadRequest)
		return
	}

	from, _ := netip.ParseAddrPort(r.RemoteAddr) // always valid for a TCP connection
	req.From = from.Addr()
	req.FailureURL = s.bootURL(r, req.ID) + "&mac=" + req.MAC + "&failed=1"
	script, err := s.script(r.Context(), req)
	switch {
	case err != nil:
		s.cfg.Log.Warn("a machine that boots from the network got no script", "mac", req.MAC, "error", err)
		http.Error(w, "no script now: see the node's log", http.StatusServiceUnavailable)
	case script == nil:
		s.cfg.Log.Debug("a machine boots from its disk", "mac", req.MAC)
		writeScript(w, []byte(diskScript))
	default:
		s.cfg.Log.Info("a machine boots its installer", "mac", req.MAC, "from", req.From)
		writeScript(w, script)
	}
}

func (s *Service) script(ctx context.Context, req drivers.BootRequest) (_ []byte, err error) {
	defer s.cfg.Guard.Catch(&err)

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	select {
	case s.scripts <- struct{}{}:
		defer func() { <-s.scripts }()
		return s.cfg.Script(ctx, req)
	case <-ctx.Done():
		return nil, errors.New("too many machines ask at a time")
	}
}

// parseRequest reads the query that firstScript sends.
func parseRequest(q url.Values) (r drivers.BootRequest, ok bool) {
	text := func(key string) string {
		decoded, _ := hex.DecodeString(q.Get(key)) // it only describes the machine
		return string(decoded)
	}

	r = drivers.BootRequest{
		ID:           q.Get("boot"),
		Failed:       q.Has("failed"),
		Firmware:     "bios",
		UUID:         q.Get("uuid"),
		Serial:       text("serial"),
		Manufacturer: text("manufacturer"),
		Product:      text("product"),
	}

	if q.Get("platform") == "efi" {
		r.Firmware = "uefi"
	}

	r.MAC, ok = parseMAC(q.Get("mac"))
	return r, ok && r.ID != "" && len(r.ID) <= maxIDLength && url.QueryEscape(r.ID) == r.ID
}

func writeScript(w http.ResponseWriter, script []byte) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(script) // the machine asks again
}
