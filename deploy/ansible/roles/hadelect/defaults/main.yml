---
# The .deb or .rpm on the machine that runs Ansible. If this is empty, hadelect must be installed already.
# The package needs Python 3.15 on each member, which this role does not install.
hadelect_package: ""

# These are options of `hadelect init`. You must set the first one.
hadelect_scheduler: ""
hadelect_address: ""
hadelect_pool_name: ""
hadelect_init_options: []

# Set this for a single host: its name in HAD_LIST, which must resolve on all members.
# If this is empty, the role takes the inventory name. If that does not resolve, it takes `hostname -s`.
hadelect_member_name: ""

# The inventory name of the head node where the scheduler runs today. It gets the key of the pool's authority.
hadelect_first_head: "{{ groups.hadelect_heads[0] }}"
# Begin with the state of that head node, even if another one has a state too, or none has one.
hadelect_begin_on_first_head: false
# Stop a scheduler that runs on another machine of the pool, such as Slurm's backup controller.
hadelect_stop_other_schedulers: false

# If this is false, the role stops where slurm.conf must change, and shows the lines.
hadelect_edit_slurm_conf: false
hadelect_slurm_conf: /etc/slurm/slurm.conf
# A file with your own tasks that write slurm.conf. The role runs them instead of editing the file.
hadelect_slurm_conf_tasks: ""

# How many seconds the pool may take to become healthy after a step. The first copy of a long queue takes minutes.
hadelect_wait_seconds: 900
