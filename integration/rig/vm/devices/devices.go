//go:build verbs

package devices

/*
#cgo LDFLAGS: -ldl
#include <dlfcn.h>
#include <errno.h>
#include <infiniband/verbs.h>

// LOAD resolves a libibverbs function by name.
#define LOAD(name) __typeof__(name) *do_##name = (__typeof__(name) *)dlsym(library, #name)

static void *library;

static struct ibv_device **list(int *n) {
	if (!library && !(library = dlopen("libibverbs.so.1", RTLD_NOW)))
		return NULL;
	LOAD(ibv_get_device_list);
	return do_ibv_get_device_list(n);
}

// inline_data returns the maximum size of inline data in a work request.
static int inline_data(struct ibv_context *c) {
	LOAD(ibv_alloc_pd); LOAD(ibv_dealloc_pd); LOAD(ibv_create_cq); LOAD(ibv_destroy_cq); LOAD(ibv_create_qp); LOAD(ibv_destroy_qp);
	struct ibv_pd *pd = do_ibv_alloc_pd(c);
	struct ibv_cq *cq = do_ibv_create_cq(c, 1, NULL, NULL, 0);
	int works = -1, fails = 1 << 16;
	while (pd && cq && fails - works > 1) {
		int bytes = (works + fails) / 2;
		struct ibv_qp_init_attr a = {.send_cq = cq, .recv_cq = cq, .qp_type = IBV_QPT_RC,
			.cap = {.max_send_wr = 1, .max_recv_wr = 1, .max_send_sge = 1, .max_recv_sge = 1, .max_inline_data = bytes}};
		struct ibv_qp *qp = do_ibv_create_qp(pd, &a);
		if (qp) {
			do_ibv_destroy_qp(qp);
			works = bytes;
		} else
			fails = bytes;
	}
	if (cq) do_ibv_destroy_cq(cq);
	if (pd) do_ibv_dealloc_pd(pd);
	return works;
}

static int ask(struct ibv_device *d, struct ibv_device_attr *attr, int *bytes) {
	LOAD(ibv_open_device); LOAD(ibv_close_device); LOAD(ibv_query_device);
	struct ibv_context *c = do_ibv_open_device(d);
	if (!c)
		return errno;
	int err = do_ibv_query_device(c, attr);
	*bytes = inline_data(c);
	do_ibv_close_device(c);
	return err;
}
*/
import "C"

import (
	"errors"
	"fmt"
	"syscall"
	"unsafe"
)

// A Device describes an RDMA device and its limits.
type Device struct {
	Name string
	// Inline is the maximum number of bytes of inline data in a work request.
	Inline int
	// Requests, Pieces and Completions are the maximum numbers of work requests per queue pair,
	// scatter/gather entries per request, and entries per completion queue.
	Requests, Pieces, Completions int
}

// All returns the devices of this machine.
func All() ([]Device, error) {
	var n C.int
	list := C.list(&n)
	if list == nil {
		return nil, errors.New("cannot load libibverbs.so.1: install libibverbs1")
	}
	var all []Device
	for _, d := range unsafe.Slice(list, n) {
		name := C.GoString(&d.name[0])
		var attr C.struct_ibv_device_attr
		var bytes C.int
		if err := C.ask(d, &attr, &bytes); err != 0 {
			return nil, fmt.Errorf("%s: %w", name, syscall.Errno(err))
		}
		all = append(all, Device{name, int(bytes), int(attr.max_qp_wr), int(attr.max_sge), int(attr.max_cqe)})
	}
	return all, nil
}
