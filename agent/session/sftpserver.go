package session

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	maxSFTPRead    = maxSFTPPacket - 1024 // bytes
	entriesPerRead = 100
)

// sftpServer serves version 3 of SFTP with the extensions of OpenSSH. Each request makes the same system calls as in
// OpenSSH's server, because scripts rely on which of them fail.
type sftpServer struct {
	files map[string]*openFile // by handle
	opens int                  // requests to open something, including those that failed; the count is the handle
}

type openFile struct {
	*os.File
	appends bool
}

// ServeSFTP serves SFTP on the descriptors that the process has inherited.
func ServeSFTP() error {
	return serveSFTP(os.NewFile(sftpInput, "input"), os.NewFile(sftpOutput, "output"))
}

// serveSFTP responds to requests in order, until the input ends.
func serveSFTP(from io.Reader, to io.Writer) error {
	s := &sftpServer{files: map[string]*openFile{}}
	in := bufio.NewReader(from)
	for {
		packet, err := readSFTPPacket(in)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}

		if _, err := to.Write(encodeFields(nil, s.respond(packet[4:]))); err != nil {
			return err
		}
	}
}

// respond returns the response to a packet. Neither starts with its length.
func (s *sftpServer) respond(packet []byte) []byte {
	r := &sftpRequest{rest: packet}
	kind := r.take(1)[0]
	id := r.uint32()
	if kind == sftpInit {
		return encodeFields([]byte{sftpVersion}, uint32(3), "posix-rename@openssh.com", "1", "statvfs@openssh.com", "2",
			"hardlink@openssh.com", "1", "fsync@openssh.com", "1", "lsetstat@openssh.com", "1",
			"expand-path@openssh.com", "1", "copy-data", "1")
	}

	var response sftpResponse
	err := error(unix.EINVAL)
	if act := s.parse(kind, r); !r.isMalformed {
		response, err = act()
	}

	if err != nil || response.kind == 0 {
		response = statusOf(err)
	}

	return encodeFields(binary.BigEndian.AppendUint32([]byte{response.kind}, id), response.fields...)
}

// sftpAction carries out a request. A zero response stands for success.
type sftpAction func() (sftpResponse, error)

// withStatus returns the action for a request that has no result.
func withStatus(act func() error) sftpAction {
	return func() (sftpResponse, error) { return sftpResponse{}, act() }
}

// parse reads the arguments of a request. Nothing happens until all of them are known to be complete.
func (s *sftpServer) parse(kind byte, r *sftpRequest) sftpAction {
	// Every request starts with a path, a handle or the name of an extension.
	name := r.string()
	if kind == sftpOpen || kind == sftpOpenDir {
		s.opens++ // sftpEvents counts in the same way
	}

	switch kind {
	case sftpOpen:
		flags := r.uint32()
		attributes := r.attributes()
		return func() (sftpResponse, error) { return s.open(name, openFlags(flags), attributes.modeOr(0o666)) }
	case sftpOpenDir:
		return func() (sftpResponse, error) { return s.open(name, unix.O_DIRECTORY, 0) }
	case sftpClose, sftpRead, sftpWrite, sftpFstat, sftpFsetstat, sftpReadDir:
		return s.parseForHandle(kind, name, r)
	case sftpStat:
		return func() (sftpResponse, error) { return attributesOf(os.Stat(name)) }
	case sftpLstat:
		return func() (sftpResponse, error) { return attributesOf(os.Lstat(name)) }
	case sftpSetstat:
		attributes := r.attributes()
		return withStatus(func() error { return attributes.apply(name, 0) })
	case sftpRemove:
		return withStatus(func() error { return unix.Unlink(name) })
	case sftpMkdir:
		attributes := r.attributes()
		return withStatus(func() error { return unix.Mkdir(name, attributes.modeOr(0o777)) })
	case sftpRmdir:
		return withStatus(func() error { return unix.Rmdir(name) })
	case sftpRealpath:
		return func() (sftpResponse, error) { return pathResponse(realPath(name)) }
	case sftpReadlink:
		return func() (sftpResponse, error) { return pathResponse(os.Readlink(name)) }
	case sftpRename:
		to := r.string()
		return withStatus(func() error { return renameWithoutReplacing(name, to) })
	case sftpSymlink:
		link := r.string()
		return withStatus(func() error { return unix.Symlink(name, link) })
	case sftpExtended:
		return s.parseExtension(name, r)
	}

	return withStatus(func() error { return unix.ENOSYS })
}

// parseForHandle is parse for the requests about an open file or directory.
func (s *sftpServer) parseForHandle(kind byte, handle string, r *sftpRequest) sftpAction {
	file := s.files[handle]
	if file == nil {
		return withStatus(func() error { return fs.ErrClosed })
	}

	switch kind {
	case sftpRead:
		offset := r.offset()
		size := min(r.uint32(), maxSFTPRead)
		return func() (sftpResponse, error) { return file.read(offset, size) }
	case sftpWrite:
		offset := r.offset()
		data := r.bytes()
		return withStatus(func() error { return file.write(offset, data) })
	case sftpFstat:
		return func() (sftpResponse, error) { return attributesOf(file.Stat()) }
	case sftpFsetstat:
		attributes := r.attributes()
		return withStatus(func() error { return attributes.applyToFile(file.File) })
	case sftpReadDir:
		return file.readDirectory
	}

	return withStatus(func() error {
		delete(s.files, handle)
		return file.Close()
	})
}

// parseExtension is parse for the extensions of OpenSSH.
func (s *sftpServer) parseExtension(extension string, r *sftpRequest) sftpAction {
	switch extension {
	case "posix-rename@openssh.com":
		from := r.string()
		to := r.string()
		return withStatus(func() error { return unix.Rename(from, to) })
	case "hardlink@openssh.com":
		target := r.string()
		link := r.string()
		return withStatus(func() error { return unix.Link(target, link) })
	case "lsetstat@openssh.com":
		path := r.string()
		attributes := r.attributes()
		return withStatus(func() error { return attributes.apply(path, unix.AT_SYMLINK_NOFOLLOW) })
	case "statvfs@openssh.com":
		path := r.string()
		return func() (sftpResponse, error) { return fileSystemOf(path) }
	case "expand-path@openssh.com":
		path := r.string()
		return func() (sftpResponse, error) { return pathResponse(expandPath(path)) }
	case "fsync@openssh.com":
		if file := s.files[r.string()]; file != nil {
			return withStatus(file.Sync)
		}

		return withStatus(func() error { return fs.ErrClosed })
	case "copy-data":
		from := s.files[r.string()]
		fromOffset := r.offset()
		size := r.offset()
		to := s.files[r.string()]
		toOffset := r.offset()
		return withStatus(func() error { return copyData(to, toOffset, from, fromOffset, size) })
	}

	return withStatus(func() error { return unix.ENOSYS })
}

// openFlags converts the flags of SSH_FXP_OPEN.
func openFlags(sftpFlags uint32) (flags int) {
	const read, write = 1, 2
	switch sftpFlags & (read | write) {
	case read | write:
		flags = unix.O_RDWR
	case write:
		flags = unix.O_WRONLY
	}

	for i, flag := range []int{unix.O_APPEND, unix.O_CREAT, unix.O_TRUNC, unix.O_EXCL} {
		if sftpFlags&(4<<i) != 0 {
			flags |= flag
		}
	}

	return flags
}

func (s *sftpServer) open(path string, flags int, mode uint32) (sftpResponse, error) {
	fd, err := unix.Open(path, flags|unix.O_CLOEXEC, mode)
	if err != nil {
		return sftpResponse{}, err
	}

	handle := strconv.Itoa(s.opens)
	s.files[handle] = &openFile{os.NewFile(uintptr(fd), path), flags&unix.O_APPEND != 0}
	return sftpResponse{sftpHandle, []any{handle}}, nil
}

func (f *openFile) read(offset int64, size uint32) (sftpResponse, error) {
	data := make([]byte, size)
	n, err := f.ReadAt(data, offset)
	if n == 0 && err != nil {
		return sftpResponse{}, err
	}

	return sftpResponse{sftpData, []any{data[:n]}}, nil
}

func (f *openFile) write(offset int64, data []byte) error {
	_, err := f.writerAt(offset).Write(data)
	return err
}

func (f *openFile) writerAt(offset int64) io.Writer {
	if f.appends {
		return f.File
	}

	return io.NewOffsetWriter(f, offset)
}

func (f *openFile) readDirectory() (sftpResponse, error) {
	names, err := f.Readdirnames(entriesPerRead)
	if err != nil {
		return sftpResponse{}, err
	}

	owners := ownerNames{}
	fields := []any{nil}
	count := uint32(0)
	for _, name := range names {
		if info, err := os.Lstat(f.Name() + "/" + name); err == nil {
			fields = append(append(fields, name, longName(info, owners)), attributeFields(info)...)
			count++
		}
	}

	if count == 0 { // clients would take an empty list for the end
		return f.readDirectory()
	}

	fields[0] = count
	return sftpResponse{sftpName, fields}, nil
}

// copyData copies size bytes between two open files, or the rest of the source if size is 0.
func copyData(to *openFile, toOffset int64, from *openFile, fromOffset, size int64) error {
	if to == nil || from == nil {
		return fs.ErrClosed
	}

	toInfo, toErr := to.Stat()
	fromInfo, fromErr := from.Stat()
	if toErr != nil || fromErr != nil || os.SameFile(toInfo, fromInfo) {
		return fs.ErrInvalid
	}

	n, err := io.Copy(to.writerAt(toOffset), io.NewSectionReader(from, fromOffset, cmp.Or(size, math.MaxInt64)))
	if err == nil && n < size {
		return io.EOF
	}

	return err
}

// renameWithoutReplacing is the protocol's own rename, which fails if the target exists.
func renameWithoutReplacing(from, to string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
	if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOSYS) {
		return err
	}

	// Some file systems, such as NFS, don't know the flag.
	if _, err := os.Lstat(to); err == nil {
		return unix.EEXIST
	}

	return unix.Rename(from, to)
}

// realPath returns an absolute path without links. Its last part need not exist.
func realPath(path string) (string, error) {
	if !filepath.IsAbs(path) {
		dir, err := unix.Getwd()
		if err != nil {
			return "", err
		}

		path = dir + "/" + path // Join would remove ".." before the links are resolved
	}

	resolved, err := filepath.EvalSymlinks(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return resolved, err
	}

	dir, name := filepath.Split(strings.TrimRight(path, "/"))
	resolved, err = filepath.EvalSymlinks(dir)
	return filepath.Join(resolved, name), err
}

// expandPath is like realPath, but also expands a leading ~ or ~ACCOUNT.
func expandPath(path string) (string, error) {
	first, rest, _ := strings.Cut(path, "/")
	account, hasTilde := strings.CutPrefix(first, "~")
	if !hasTilde {
		return realPath(path)
	}

	if account == "" { // the server starts in the home directory
		return realPath("./" + rest)
	}

	user, err := findAccount(context.Background(), account)
	if err != nil {
		return "", unix.ENOENT
	}

	return realPath(user.Home + "/" + rest)
}

func fileSystemOf(path string) (sftpResponse, error) {
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	id := uint64(uint32(st.Fsid.Val[1]))<<32 | uint64(uint32(st.Fsid.Val[0]))
	return sftpResponse{sftpExtendedReply, []any{
		uint64(st.Bsize), uint64(st.Frsize), st.Blocks, st.Bfree, st.Bavail, st.Files, st.Ffree, st.Ffree, id,
		uint64(st.Flags & (unix.ST_RDONLY | unix.ST_NOSUID)), uint64(st.Namelen),
	}}, err
}
