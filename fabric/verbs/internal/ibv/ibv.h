// This file holds all calls to libibverbs. Only ibv.go includes it.

#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <infiniband/verbs.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// The macro versions of these functions would require linking with the library.
#undef ibv_query_port
#undef ibv_reg_mr

#define VERBS(F) \
	F(ibv_ack_async_event) F(ibv_ack_cq_events) F(ibv_alloc_pd) F(ibv_close_device) F(ibv_create_comp_channel) \
	F(ibv_create_cq) F(ibv_create_qp) F(ibv_dealloc_pd) F(ibv_dereg_mr) F(ibv_destroy_comp_channel) F(ibv_destroy_cq) \
	F(ibv_destroy_qp) F(ibv_event_type_str) F(ibv_free_device_list) F(ibv_get_async_event) F(ibv_get_cq_event) \
	F(ibv_get_device_list) F(ibv_modify_qp) F(ibv_open_device) F(ibv_port_state_str) F(ibv_query_device) \
	F(ibv_query_port) F(ibv_reg_mr) F(_ibv_query_gid_table)

static struct {
#define DECLARE(f) __typeof__(f) *f;
	VERBS(DECLARE)
} verbs;

// load resolves the symbols in verbs. It returns the name of a missing library or symbol, or NULL.
static const char *load(void) {
	void *lib = dlopen("libibverbs.so.1", RTLD_NOW);
	if (!lib)
		return "libibverbs.so.1";
#define FIND(f) if (!(verbs.f = dlsym(lib, #f))) return #f;
	VERBS(FIND)
	return NULL;
}

static const char *event_name(enum ibv_event_type event) { return verbs.ibv_event_type_str(event); }
static const char *state_name(enum ibv_port_state state) { return verbs.ibv_port_state_str(state); }

static struct ibv_context *open_device(const char *name) {
	struct ibv_context *context = NULL;
	struct ibv_device **all = verbs.ibv_get_device_list(NULL), **d = all;
	if (!all)
		return NULL;
	while (*d && strcmp((*d)->name, name))
		d++;
	char file[sizeof "/dev/infiniband/" + IBV_SYSFS_NAME_MAX];
	errno = ENODEV;
	// The library waits five seconds for a file that it cannot open.
	if (*d && snprintf(file, sizeof file, "/dev/infiniband/%s", (*d)->dev_name) && !access(file, R_OK | W_OK))
		context = verbs.ibv_open_device(*d);
	int e = errno;
	verbs.ibv_free_device_list(all);
	errno = e;
	return context;
}

static void close_device(struct ibv_context *context) { verbs.ibv_close_device(context); }

static struct ibv_comp_channel *open_channel(struct ibv_context *context) { return verbs.ibv_create_comp_channel(context); }
static int close_channel(struct ibv_comp_channel *channel) { return verbs.ibv_destroy_comp_channel(channel); }

// query returns the number of GIDs on all ports of the device, or a negated errno.
static int query(struct ibv_context *context, uint8_t number, struct ibv_device_attr *device, struct ibv_port_attr *port,
		struct ibv_gid_entry *gids, int room) {
	int e = verbs.ibv_query_device(context, device);
	if (!e)
		e = verbs.ibv_query_port(context, number, (void *)port);
	return e ? -e : verbs._ibv_query_gid_table(context, gids, room, 0, sizeof *gids);
}

// take_wakes reads and acks all events of the channel. It returns 0, or a negated errno (EAGAIN if there was no event).
static int take_wakes(struct ibv_comp_channel *channel) {
	struct ibv_cq *cq;
	void *unused;
	bool any = false;
	for (; !verbs.ibv_get_cq_event(channel, &cq, &unused); any = true)
		verbs.ibv_ack_cq_events(cq, 1);
	return any ? 0 : -errno;
}

// take_event reads one asynchronous device event and returns its type, or a negated errno.
static int take_event(struct ibv_context *context) {
	struct ibv_async_event event;
	if (verbs.ibv_get_async_event(context, &event))
		return -errno;
	verbs.ibv_ack_async_event(&event);
	return event.event_type;
}

struct pair { // a queue pair and its resources
	struct ibv_pd *pd;
	struct ibv_mr *near, *far;
	struct ibv_cq *cq;
	struct ibv_qp *qp;
	uint32_t inlined; // longest write that is copied into the request
	uint32_t rkey; // rkey and address identify the remote memory
	uint64_t address;
};

static const uint64_t received = UINT64_MAX; // Received in Go

static int receive(struct ibv_qp *qp, uint32_t times) {
	struct ibv_recv_wr request = {.wr_id = received}, *bad;
	int e = 0;
	while (!e && times--)
		e = ibv_post_recv(qp, &request, &bad);
	return e;
}

static void close_pair(struct pair *p) {
	if (p->qp)
		verbs.ibv_destroy_qp(p->qp);
	if (p->cq)
		verbs.ibv_destroy_cq(p->cq);
	if (p->far)
		verbs.ibv_dereg_mr(p->far);
	if (p->near)
		verbs.ibv_dereg_mr(p->near);
	if (p->pd)
		verbs.ibv_dealloc_pd(p->pd);
	free(p);
}

// create_qp sets errno whenever it fails, which the driver bnxt_re does not if it refuses the capacities.
static struct ibv_qp *create_qp(struct ibv_pd *pd, struct ibv_qp_init_attr *init) {
	errno = 0;
	struct ibv_qp *qp = verbs.ibv_create_qp(pd, init);
	if (!qp && !errno)
		errno = EINVAL;
	return qp;
}

static struct pair *open_pair(struct ibv_comp_channel *channel, uint8_t port, void *near, size_t near_size, void *far, size_t far_size,
		uint32_t sends, uint32_t receives, uint32_t inlined) {
	struct ibv_qp_attr attr = {.qp_state = IBV_QPS_INIT, .port_num = port, .qp_access_flags = IBV_ACCESS_REMOTE_WRITE};
	struct ibv_qp_init_attr init = {.qp_type = IBV_QPT_RC, .cap = {
		.max_send_wr = sends, .max_recv_wr = receives, .max_send_sge = 1, .max_recv_sge = 1, .max_inline_data = inlined}};
	struct pair *p = calloc(1, sizeof *p);
	if (!p)
		return NULL;
	if ((p->pd = verbs.ibv_alloc_pd(channel->context)) &&
	    (p->near = verbs.ibv_reg_mr(p->pd, near, near_size, IBV_ACCESS_LOCAL_WRITE | IBV_ACCESS_REMOTE_WRITE)) &&
	    (p->far = verbs.ibv_reg_mr(p->pd, far, far_size, 0)) &&
	    // All requests complete at once when the connection fails.
	    (p->cq = init.send_cq = init.recv_cq = verbs.ibv_create_cq(channel->context, sends + receives, NULL, channel, 0)) &&
	    (p->qp = create_qp(p->pd, &init)) &&
	    !(errno = verbs.ibv_modify_qp(p->qp, &attr, IBV_QP_STATE | IBV_QP_PKEY_INDEX | IBV_QP_PORT | IBV_QP_ACCESS_FLAGS)) &&
	    !(errno = receive(p->qp, receives))) {
		p->inlined = init.cap.max_inline_data;
		return p;
	}
	int e = errno;
	close_pair(p);
	errno = e;
	return NULL;
}

static int connect_pair(struct pair *p, struct ibv_qp_attr *attr) {
	attr->qp_state = IBV_QPS_RTR;
	int e = verbs.ibv_modify_qp(p->qp, attr, IBV_QP_STATE | IBV_QP_AV | IBV_QP_PATH_MTU | IBV_QP_DEST_QPN | IBV_QP_RQ_PSN |
		IBV_QP_MAX_DEST_RD_ATOMIC | IBV_QP_MIN_RNR_TIMER);
	attr->qp_state = IBV_QPS_RTS;
	return e ? e : verbs.ibv_modify_qp(p->qp, attr, IBV_QP_STATE | IBV_QP_TIMEOUT | IBV_QP_RETRY_CNT | IBV_QP_RNR_RETRY |
		IBV_QP_SQ_PSN | IBV_QP_MAX_QP_RD_ATOMIC);
}

static void fail(struct pair *p) {
	struct ibv_qp_attr attr = {.qp_state = IBV_QPS_ERR};
	verbs.ibv_modify_qp(p->qp, &attr, IBV_QP_STATE);
}

// arm requests an event for notifications and errors, but not for successful local writes.
static int arm(struct pair *p) { return ibv_req_notify_cq(p->cq, 1); }

struct write { // Write in Go
	uint64_t id;
	uint32_t offset, length, immediate;
	bool notify, signal;
};

static int post(struct pair *p, const struct write *w, int n) {
	enum { BATCH = 32 };
	struct ibv_sge memory[BATCH];
	struct ibv_send_wr request[BATCH], *bad;
	int e = 0;
	for (int i = 0, k = 0; i < n && !e; i++, w++) {
		bool last = k == BATCH - 1 || i == n - 1;
		if ((uint64_t)w->offset + w->length > p->far->length)
			return EFAULT; // the device does not check what is inlined
		memory[k] = (struct ibv_sge){(uintptr_t)p->far->addr + w->offset, w->length, p->far->lkey};
		request[k] = (struct ibv_send_wr){
			.wr_id = w->id,
			.next = last ? NULL : &request[k + 1],
			.sg_list = &memory[k],
			.num_sge = w->length > 0,
			.opcode = w->notify ? IBV_WR_RDMA_WRITE_WITH_IMM : IBV_WR_RDMA_WRITE,
			.send_flags = (w->notify ? IBV_SEND_SOLICITED : 0) | (w->signal ? IBV_SEND_SIGNALED : 0) |
				(w->length <= p->inlined ? IBV_SEND_INLINE : 0),
			.imm_data = htonl(w->immediate),
			.wr.rdma = {p->address + w->offset, p->rkey},
		};
		k = last ? 0 : k + 1;
		if (last)
			e = ibv_post_send(p->qp, request, &bad);
	}
	return e;
}

struct completion { // Completion in Go
	uint64_t id;
	uint32_t immediate, status;
};

static int poll(struct pair *p, struct completion *c, int room) {
	struct ibv_wc wc[32];
	int n = ibv_poll_cq(p->cq, room < 32 ? room : 32, wc);
	if (n < 0) { // the queue is broken
		*c = (struct completion){.status = IBV_WC_GENERAL_ERR};
		return 1;
	}
	for (int i = 0; i < n; i++) {
		bool notified = wc[i].wr_id == received && wc[i].status == IBV_WC_SUCCESS;
		c[i] = (struct completion){wc[i].wr_id, notified ? ntohl(wc[i].imm_data) : 0, wc[i].status};
		if (notified)
			receive(p->qp, 1);
	}
	return n;
}
