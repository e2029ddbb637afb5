package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// A template is a Pod, or the pod template of a StatefulSet, DaemonSet or Job.
type template struct {
	name           string
	labels         map[string]string
	spec           corev1.PodSpec
	volumes        map[string]bool
	probesOptional bool // true if the pod needs no health probes, as for jobs, sidecars and partial objects
}

func (o *objects) templates() (all []template) {
	for _, p := range o.pods {
		all = append(all, template{"Pod " + p.Name, p.Labels, p.Spec, volumes(p.Spec, nil), false})
	}
	for _, s := range o.sets {
		t := s.Spec.Template
		all = append(all, template{"StatefulSet " + s.Name, t.Labels, t.Spec, volumes(t.Spec, s.Spec.VolumeClaimTemplates), isPatch(s)})
	}
	for _, d := range o.daemons {
		t := d.Spec.Template
		all = append(all, template{"DaemonSet " + d.Name, t.Labels, t.Spec, volumes(t.Spec, nil), true})
	}
	for _, j := range o.jobs {
		t := j.Spec.Template
		all = append(all, template{"Job " + j.Name, t.Labels, t.Spec, volumes(t.Spec, nil), true})
	}
	return all
}

// isPatch reports whether s is a partial object for kubectl patch.
func isPatch(s *appsv1.StatefulSet) bool { return s.Spec.Selector == nil }

func volumes(spec corev1.PodSpec, claims []corev1.PersistentVolumeClaim) map[string]bool {
	names := map[string]bool{}
	for _, v := range spec.Volumes {
		names[v.Name] = true
	}
	for _, c := range claims {
		names[c.Name] = true
	}
	return names
}

// check reports dangling references between objects. The API server accepts most of these, but the
// deployment would not work.
func (o *objects) check() error {
	var errs []error
	for _, t := range o.templates() {
		errs = append(errs, t.check(), o.checkServiceLinks(t))
	}
	for _, s := range o.sets {
		if isPatch(s) {
			continue
		}
		errs = append(errs, o.checkGoverningService(s.Spec.ServiceName, s.Name), o.checkSelector("StatefulSet "+s.Name, s.Spec.Selector))
	}
	for _, d := range o.daemons {
		errs = append(errs, o.checkSelector("DaemonSet "+d.Name, d.Spec.Selector))
	}
	for _, j := range o.jobs {
		errs = append(errs, checkJob(j))
	}
	for _, s := range o.services {
		errs = append(errs, o.checkService(s))
	}
	for _, b := range o.budgets {
		errs = append(errs, o.checkSelector("PodDisruptionBudget "+b.Name, b.Spec.Selector))
	}
	for _, p := range o.policies {
		errs = append(errs, o.checkSelector("NetworkPolicy "+p.Name, &p.Spec.PodSelector))
		for _, rule := range p.Spec.Ingress {
			for _, port := range rule.Ports {
				errs = append(errs, o.checkPolicyPort("NetworkPolicy "+p.Name, port))
			}
		}
	}
	return errors.Join(errs...)
}

// check verifies that the template defines the ports that its probes use and the volumes that it
// mounts.
func (t template) check() error {
	var errs []error
	for _, c := range t.spec.Containers {
		for name, probe := range map[string]*corev1.Probe{"startup": c.StartupProbe, "liveness": c.LivenessProbe, "readiness": c.ReadinessProbe} {
			switch {
			case t.probesOptional:
			case probe == nil || probe.HTTPGet == nil:
				errs = append(errs, fmt.Errorf("%s: container %s has no HTTP %s probe", t.name, c.Name, name))
			case !hasPort(c, probe.HTTPGet.Port, corev1.ProtocolTCP):
				errs = append(errs, fmt.Errorf("%s: the %s probe uses port %s, which container %s does not have", t.name, name, probe.HTTPGet.Port.String(), c.Name))
			}
		}
		for _, m := range c.VolumeMounts {
			if !t.volumes[m.Name] {
				errs = append(errs, fmt.Errorf("%s: container %s mounts volume %s, which the pod does not have", t.name, c.Name, m.Name))
			}
		}
	}
	return errors.Join(errs...)
}

// checkJob verifies a Job's restart policy. If the Job's command splits its work into shards, it
// also verifies that the Job has one indexed completion per shard.
func checkJob(j *batchv1.Job) error {
	if p := j.Spec.Template.Spec.RestartPolicy; p != corev1.RestartPolicyNever && p != corev1.RestartPolicyOnFailure {
		return fmt.Errorf("job %s: invalid restartPolicy %q: want Never or OnFailure", j.Name, p)
	}
	for _, c := range j.Spec.Template.Spec.Containers {
		for _, arg := range append(c.Command, c.Args...) {
			n, ok := strings.CutPrefix(arg, "--shard=auto/")
			if !ok {
				continue
			}
			if m := j.Spec.CompletionMode; m == nil || *m != batchv1.IndexedCompletion {
				return fmt.Errorf("job %s: %s needs completionMode: Indexed", j.Name, arg)
			}
			if j.Spec.Completions == nil || fmt.Sprint(*j.Spec.Completions) != n {
				return fmt.Errorf("job %s: %s needs completions: %s", j.Name, arg, n)
			}
		}
	}
	return nil
}

// checkServiceLinks verifies that the variables Kubernetes derives from Service names cannot be
// mistaken for etcd settings.
func (o *objects) checkServiceLinks(t template) error {
	if off := t.spec.EnableServiceLinks; off != nil && !*off {
		return nil
	}
	for _, s := range o.services {
		if strings.HasPrefix(s.Name, "etcd") && s.Spec.ClusterIP != corev1.ClusterIPNone {
			return fmt.Errorf("%s: Service %s would define ETCD_* variables: set enableServiceLinks: false", t.name, s.Name)
		}
	}
	return nil
}

func (o *objects) checkGoverningService(service, set string) error {
	for _, s := range o.services {
		if s.Name != service {
			continue
		}
		if s.Spec.ClusterIP != corev1.ClusterIPNone || !s.Spec.PublishNotReadyAddresses {
			return fmt.Errorf("StatefulSet %s: Service %s must be headless and publish addresses of pods that are not ready", set, service)
		}
		return nil
	}
	return fmt.Errorf("StatefulSet %s: there is no Service %q", set, service)
}

func (o *objects) checkService(s *corev1.Service) error {
	errs := []error{o.checkSelector("Service "+s.Name, &metav1.LabelSelector{MatchLabels: maps.Clone(s.Spec.Selector)})}
	for _, p := range s.Spec.Ports {
		errs = append(errs, o.checkPort("Service "+s.Name, p.TargetPort, p.Protocol))
	}
	return errors.Join(errs...)
}

// checkSelector verifies that a selector matches a pod in the same file.
func (o *objects) checkSelector(owner string, s *metav1.LabelSelector) error {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return fmt.Errorf("%s: %w", owner, err)
	}
	for _, t := range o.templates() {
		if selector.Matches(labels.Set(t.labels)) && !selector.Empty() {
			return nil
		}
	}
	return fmt.Errorf("%s selects %q, which matches no pod in this file", owner, selector)
}

// checkPort verifies that some container in the file has the port.
func (o *objects) checkPort(owner string, port intstr.IntOrString, protocol corev1.Protocol) error {
	for _, t := range o.templates() {
		for _, c := range t.spec.Containers {
			if hasPort(c, port, protocol) {
				return nil
			}
		}
	}
	return fmt.Errorf("%s: no container has port %s/%s", owner, port.String(), protocol)
}

// checkPolicyPort is like checkPort, but accepts a rule without a port, which applies to all ports.
func (o *objects) checkPolicyPort(owner string, p networkingv1.NetworkPolicyPort) error {
	if p.Port == nil {
		return nil
	}
	protocol := corev1.ProtocolTCP
	if p.Protocol != nil {
		protocol = *p.Protocol
	}
	return o.checkPort(owner, *p.Port, protocol)
}

func hasPort(c corev1.Container, port intstr.IntOrString, protocol corev1.Protocol) bool {
	for _, p := range c.Ports {
		same := p.Name == port.StrVal
		if port.Type == intstr.Int {
			same = p.ContainerPort == port.IntVal
		}
		if same && orTCP(p.Protocol) == orTCP(protocol) {
			return true
		}
	}
	return false
}

// orTCP returns p, or the API server's default of TCP if p is empty.
func orTCP(p corev1.Protocol) corev1.Protocol { return cmp.Or(p, corev1.ProtocolTCP) }
