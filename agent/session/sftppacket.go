package session

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The types of SFTP packets.
const (
	sftpInit = 1 + iota
	sftpVersion
	sftpOpen
	sftpClose
	sftpRead
	sftpWrite
	sftpLstat
	sftpFstat
	sftpSetstat
	sftpFsetstat
	sftpOpenDir
	sftpReadDir
	sftpRemove
	sftpMkdir
	sftpRmdir
	sftpRealpath
	sftpStat
	sftpRename
	sftpReadlink
	sftpSymlink

	sftpStatus        = 101
	sftpHandle        = 102
	sftpData          = 103
	sftpName          = 104
	sftpAttributes    = 105
	sftpExtended      = 200
	sftpExtendedReply = 201
)

// maxSFTPPacket is the largest packet that the server takes, in bytes.
const maxSFTPPacket = 256 << 10

// readSFTPPacket reads a packet, including the 4 bytes of its length.
func readSFTPPacket(from io.Reader) ([]byte, error) {
	var header [4]byte
	if _, err := io.ReadFull(from, header[:]); err != nil {
		return nil, err
	}

	size := binary.BigEndian.Uint32(header[:])
	if size > maxSFTPPacket {
		return nil, errors.New("a packet of SFTP is too large")
	}

	packet := make([]byte, 4+size)
	copy(packet, header[:])
	_, err := io.ReadFull(from, packet[4:])
	return packet, err
}

// sftpRequest decodes the fields of a packet. Missing fields are zero, and make the packet malformed.
type sftpRequest struct {
	rest        []byte
	isMalformed bool
}

// take returns the next size bytes, for a size of at most 8.
func (r *sftpRequest) take(size int) []byte {
	if len(r.rest) < size {
		r.isMalformed = true
		return make([]byte, size)
	}

	field := r.rest[:size]
	r.rest = r.rest[size:]
	return field
}

func (r *sftpRequest) uint32() uint32 { return binary.BigEndian.Uint32(r.take(4)) }
func (r *sftpRequest) offset() int64  { return int64(binary.BigEndian.Uint64(r.take(8))) }
func (r *sftpRequest) string() string { return string(r.bytes()) }

func (r *sftpRequest) bytes() []byte {
	size := r.uint32()
	if int64(size) > int64(len(r.rest)) {
		r.isMalformed = true
		return nil
	}

	return r.take(int(size))
}

// The flags that say which attributes a packet has.
const (
	hasSize = 1 << iota
	hasOwner
	hasMode
	hasTimes
)

// attributes are the attributes that a client wants a file to have.
type attributes struct {
	flags, mode uint32
	size        int64
	uid, gid    int
	times       []unix.Timespec // of the last access and change
}

func (r *sftpRequest) attributes() attributes {
	a := attributes{flags: r.uint32()}
	if a.flags&hasSize != 0 {
		a.size = r.offset()
	}

	if a.flags&hasOwner != 0 {
		a.uid = int(r.uint32())
		a.gid = int(r.uint32())
	}

	if a.flags&hasMode != 0 {
		a.mode = r.uint32() & 0o7777
	}

	if a.flags&hasTimes != 0 {
		for range 2 {
			a.times = append(a.times, unix.NsecToTimespec(int64(r.uint32())*int64(time.Second)))
		}
	}

	return a
}

func (a attributes) modeOr(fallback uint32) uint32 {
	if a.flags&hasMode == 0 {
		return fallback
	}

	return a.mode
}

// apply sets the attributes of a path. atFlags is 0 or AT_SYMLINK_NOFOLLOW.
func (a attributes) apply(path string, atFlags int) error {
	var errs []error
	if a.flags&hasSize != 0 && atFlags != 0 {
		return unix.EINVAL
	} else if a.flags&hasSize != 0 {
		errs = append(errs, unix.Truncate(path, a.size))
	}

	if a.flags&hasMode != 0 {
		errs = append(errs, chmod(path, a.mode, atFlags))
	}

	if a.flags&hasTimes != 0 {
		errs = append(errs, unix.UtimesNanoAt(unix.AT_FDCWD, path, a.times, atFlags))
	}

	if a.flags&hasOwner != 0 {
		errs = append(errs, unix.Fchownat(unix.AT_FDCWD, path, a.uid, a.gid, atFlags))
	}

	return errors.Join(errs...)
}

// chmod is like fchmodat(3), whose flag older kernels don't know.
func chmod(path string, mode uint32, atFlags int) error {
	if info, err := os.Lstat(path); atFlags != 0 && err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return unix.EOPNOTSUPP
	}

	return unix.Chmod(path, mode)
}

// applyToFile sets the attributes of an open file, even if it was renamed or its mode forbids writing.
func (a attributes) applyToFile(file *os.File) error {
	var err error
	if a.flags&hasSize != 0 {
		err = file.Truncate(a.size)
	}

	a.flags &^= hasSize
	return errors.Join(err, a.apply(fmt.Sprint("/proc/self/fd/", file.Fd()), 0))
}

// sftpResponse is a response without its id.
type sftpResponse struct {
	kind   byte
	fields []any // as for encodeFields
}

// encodeFields appends numbers of the types uint32 and uint64, strings and byte slices to a packet.
func encodeFields(packet []byte, fields ...any) []byte {
	for _, field := range fields {
		switch value := field.(type) {
		case uint32:
			packet = binary.BigEndian.AppendUint32(packet, value)
		case uint64:
			packet = binary.BigEndian.AppendUint64(packet, value)
		case string:
			packet = append(binary.BigEndian.AppendUint32(packet, uint32(len(value))), value...)
		case []byte:
			packet = append(binary.BigEndian.AppendUint32(packet, uint32(len(value))), value...)
		}
	}

	return packet
}

// statusOf returns the status that OpenSSH reports for an error or for nil.
func statusOf(err error) sftpResponse {
	status := func(code uint32, text string) sftpResponse { return sftpResponse{sftpStatus, []any{code, text, ""}} }
	if err == nil {
		return status(0, "Success")
	}

	if errors.Is(err, io.EOF) {
		return status(1, "End of file")
	}

	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case unix.ENOENT, unix.ENOTDIR, unix.EBADF, unix.ELOOP:
		return status(2, "No such file")
	case unix.EPERM, unix.EACCES, unix.EFAULT:
		return status(3, "Permission denied")
	case unix.ENAMETOOLONG, unix.EINVAL:
		return status(5, "Bad message")
	case unix.ENOSYS:
		return status(8, "Operation unsupported")
	default:
		return status(4, "Failure")
	}
}

func pathResponse(path string, err error) (sftpResponse, error) {
	const noAttributes = uint32(0)
	return sftpResponse{sftpName, []any{uint32(1), path, path, noAttributes}}, err
}

func attributesOf(info fs.FileInfo, err error) (sftpResponse, error) {
	if err != nil {
		return sftpResponse{}, err
	}

	return sftpResponse{sftpAttributes, attributeFields(info)}, nil
}

func attributeFields(info fs.FileInfo) []any {
	st := info.Sys().(*syscall.Stat_t)
	return []any{
		uint32(hasSize | hasOwner | hasMode | hasTimes), uint64(st.Size), st.Uid, st.Gid, st.Mode,
		uint32(st.Atim.Sec), uint32(st.Mtim.Sec),
	}
}

// ownerNames caches the names of users and groups.
type ownerNames map[[2]string]string

// lookUp returns the name for an id in the database passwd or group, or else the number.
func (names ownerNames) lookUp(database string, id uint32) string {
	number := strconv.FormatUint(uint64(id), 10)
	key := [2]string{database, number}
	if names[key] == "" {
		names[key] = number
		if name, _, found := strings.Cut(accountEntry(context.Background(), database, number), ":"); found {
			names[key] = name
		}
	}

	return names[key]
}

// longName describes a file like ls -l. Clients show it as it is.
func longName(info fs.FileInfo, owners ownerNames) string {
	st := info.Sys().(*syscall.Stat_t)
	mode := []byte(info.Mode().Perm().String())
	mode[0] = "?pc?d?b?-?l?s???"[st.Mode>>12&0xf]
	for i, bit := range []uint32{unix.S_ISUID, unix.S_ISGID, unix.S_ISVTX} {
		position := 3 + 3*i
		if st.Mode&bit != 0 && mode[position] == 'x' {
			mode[position] = "sst"[i]
		} else if st.Mode&bit != 0 {
			mode[position] = "SST"[i]
		}
	}

	layout := "Jan _2 15:04"
	if age := time.Since(info.ModTime()); age < 0 || age > 365*24*time.Hour/2 {
		layout = "Jan _2  2006"
	}

	return fmt.Sprintf("%s  %3d %-8s %-8s %8d %s %s", mode, st.Nlink, owners.lookUp("passwd", st.Uid),
		owners.lookUp("group", st.Gid), st.Size, info.ModTime().Format(layout), info.Name())
}
