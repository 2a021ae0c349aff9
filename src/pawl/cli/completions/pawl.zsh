#compdef pawl

_cyclopts_pawl() {
  local line state

  _arguments -C \
    '--help[Display this message and exit.]' \
    '-h[Display this message and exit.]' \
    '--version[Display application version.]' \
    '1: :->cmds' \
    '*::arg:->args'

  case $state in
    cmds)
      local -a commands
      commands=(
        'versions:Show the end-of-life date, each upgrade policy'\''s recommendation, and a one-year…'
        'changelog:List urgent release notes, breaking changes, removals and deprecations between …'
        'lint:Check manifests for incompatibilities with a Kubernetes minor version.'
        'scan:Scan a live cluster for incompatibilities with a Kubernetes minor version (read…'
        'inventory:List Kubernetes API clients with their owner, chart, library and upgrade compat…'
        'watch:Scan the cluster periodically, serve metrics, and notify owners once per new fi…'
        'knowledge:Show the release data that the checks use, derived from upstream source code (d…'
        'lab:A real cluster on this machine\: systemd hosts with real etcd, Kubernetes, conta…'
        'demo:Create a test cluster, upgrade it under load, print the report, and delete the …'
        'init:Write pawl.yaml from what the cluster tells over its API and SSH; say what was …'
        'config:Check the configuration, print its schema and its reference.'
        'terraform:Machines that Terraform or OpenTofu declares.'
        'artifact:Fetch and keep the binaries of Kubernetes and etcd, each verified by its SHA-25…'
        'data:Show and update the data about Kubernetes and etcd releases.'
        'completion:Print the completion script of SHELL.'
        'status:Show what runs now, read live from every component at its own address.'
        'plan:Compute a plan\: every step with its reason, risk, time, and the way back that i…'
        'waive:Accept a blocker, so that it no longer prevents a plan.'
        'workloads:Show how each pod will leave the old nodes, and what is in the way.'
        'approve:Approve a plan, or a point of no return in it, by the plan'\''s digest.'
        'run:Run an approved plan, or go on with a run that was stopped or killed.'
        'pause:Pause a run at its next safe point\: the present step ends, and no other begins.'
        'resume:Go on with a run that has paused or failed; a failed step gets all its attempts…'
        'abort:End a run for good, and undo its cordons, taints and changes to the load balanc…'
        'rollback:Show the nearest way back that is open; with --yes, take it.'
        'etcd:Save an etcd snapshot, or restore one on every member.'
        'runs:List runs, newest first, and how they stand.'
        'fleet:Upgrade many clusters in waves; see the calendar beforehand.'
        'serve:Show how clusters stand\: what needs you first, live, with the reason of each wa…'
        'report:Prove what a run did\: steps, versions, what users felt, what was given back.'
        'watch-upgrade:Run another tool'\''s upgrade command, measure what users notice meanwhile, and re…'
        'support-bundle:Write the configuration, plan, events, report, status and logs to one archive.'
        'verify:Judge by measurements whether users are served by new nodes as well as by old o…'
        'gitops:Upgrade by pull request\: one changed line is reviewed with its plan, merged, an…'
        'probe:Send small requests as users do, and record what fails or is slow.'
      )
      _describe -t commands 'command' commands
      ;;
    args)
      case $words[1] in
        versions)
          case ${words[CURRENT]} in
            --state=*)
              compset -P '--state='
              _files
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
            --corrections=*)
              compset -P '--corrections='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'text' 'json' 'yaml' 'ics'
              return
              ;;
          esac
          _arguments \
            '*--current[Current version, such as 1.35 or 1.35.3.]:current' \
            '*--state[Read the current version from saved output of pawl status -o json.]:state:_files' \
            '*--config[Read the current version from the live cluster in this pawl.yaml.]:config:_files' \
            '*-c[Read the current version from the live cluster in this pawl.yaml.]:c:_files' \
            '*--min-age[Days after its .0 release before a minor version is recommended.]:min-age' \
            '*--min-patch-age[Days after its release before a patch is recommended.]:min-patch-age' \
            '*--at[Evaluate as of this date instead of today, such as 2027-01-31.]:at' \
            '--refresh[Check the official release site for newer patches.]' \
            '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
            "*--output[How to print it.]:output:(text json yaml ics)" \
            "*-o[How to print it.]:o:(text json yaml ics)" \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        changelog)
          case ${words[CURRENT]} in
            --state=*)
              compset -P '--state='
              _files
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
            --acks=*)
              compset -P '--acks='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'markdown' 'json' 'html'
              return
              ;;
          esac
          _arguments \
            '1:Current version, such as 1.35 or 1.35.3.' \
            '2:Target version, such as 1.37 or 1.37.2.' \
            '*--source[CHANGELOG file, directory or URL to read (default\: the local cache).]:source' \
            '--refresh[Download the changelogs again, ignoring the cache.]' \
            '*--state[Check the notes against saved output of pawl status -o json.]:state:_files' \
            '*--config[Check the notes against the live cluster in this pawl.yaml.]:config:_files' \
            '*-c[Check the notes against the live cluster in this pawl.yaml.]:c:_files' \
            '*--manifests[Check the notes against these manifest files, directories or charts (- for stan…]:manifests' \
            '*--acks[File that stores acknowledgments (default\: the cluster'\''s journal).]:acks:_files' \
            '*--ack[Acknowledge the release note with this ID; repeatable.]:ack' \
            '*--by[Name of the person who acknowledges the notes.]:by' \
            '*--note[Comment on how the notes were addressed.]:note' \
            "*--output[How to print it.]:output:(markdown json html)" \
            "*-o[How to print it.]:o:(markdown json html)" \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        lint)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'text' 'json' 'sarif' 'junit' 'markdown'
              return
              ;;
            --fail-on=*)
              compset -P '--fail-on='
              compadd -- 'warnings' 'blockers'
              return
              ;;
            --waivers=*)
              compset -P '--waivers='
              _files
              return
              ;;
            --owners=*)
              compset -P '--owners='
              _files
              return
              ;;
            --corrections=*)
              compset -P '--corrections='
              _files
              return
              ;;
          esac
          _arguments \
            '*:Files, directories, charts, or - for standard input.' \
            '*--kube-version[Target Kubernetes minor version, such as 1.37.]:kube-version' \
            "*--output[How to print it.]:output:(text json sarif junit markdown)" \
            "*-o[How to print it.]:o:(text json sarif junit markdown)" \
            '--fix[Rewrite manifests that only need a new apiVersion.]' \
            '*--exclude[Skip paths that match this glob pattern, such as '\''test/*'\''; repeatable.]:exclude' \
            "*--fail-on[Lowest severity that causes a nonzero exit code. With 'blockers', warnings and …]:fail-on:(warnings blockers)" \
            '*--waivers[Waivers file (default\: .pawl-waivers.yaml, if it exists).]:waivers:_files' \
            '*--owners[CODEOWNERS file (default\: the one in the repository).]:owners:_files' \
            '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        scan)
          case ${words[CURRENT]} in
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
            --kubeconfig=*)
              compset -P '--kubeconfig='
              _files
              return
              ;;
            --audit-log=*)
              compset -P '--audit-log='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'text' 'json' 'sarif' 'junit' 'markdown'
              return
              ;;
            --waivers=*)
              compset -P '--waivers='
              _files
              return
              ;;
            --corrections=*)
              compset -P '--corrections='
              _files
              return
              ;;
          esac
          _arguments \
            '*--to[Target minor version, such as 1.37 (default\: the cluster'\''s next minor).]:to' \
            '*--kube-version[Target minor version, such as 1.37 (default\: the cluster'\''s next minor).]:kube-version' \
            '*--config[Path to pawl.yaml (\$PAWL_CONFIG). Enables scanning hosts and their audit logs.]:config:_files' \
            '*-c[Path to pawl.yaml (\$PAWL_CONFIG). Enables scanning hosts and their audit logs.]:c:_files' \
            '*--kubeconfig[The API alone, with this kubeconfig and no pawl.yaml.]:kubeconfig:_files' \
            '*--audit-log[Local audit log file to read, plain or .gz; repeatable.]:audit-log:_files' \
            '*--audit-days[Number of days of audit logs to read. Older calls are graded as stale.]:audit-days' \
            "*--output[How to print it.]:output:(text json sarif junit markdown)" \
            "*-o[How to print it.]:o:(text json sarif junit markdown)" \
            '*--waivers[Waivers (default\: those of pawl.yaml, else .pawl-waivers.yaml; where it is ther…]:waivers:_files' \
            '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        inventory)
          case ${words[CURRENT]} in
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
            --kubeconfig=*)
              compset -P '--kubeconfig='
              _files
              return
              ;;
            --audit=*)
              compset -P '--audit='
              _files
              return
              ;;
            --owners=*)
              compset -P '--owners='
              _files
              return
              ;;
            --addons=*)
              compset -P '--addons='
              _files
              return
              ;;
            --waivers=*)
              compset -P '--waivers='
              _files
              return
              ;;
            --binary=*)
              compset -P '--binary='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json' 'yaml' 'csv' 'markdown' 'html'
              return
              ;;
          esac
          _arguments \
            '*--to[Target minor version, such as 1.37 (default\: the next minor).]:to' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '*--kubeconfig[The API alone, with this kubeconfig and no pawl.yaml.]:kubeconfig:_files' \
            '--hosts[Read audit logs and binaries on the hosts listed in pawl.yaml.]' \
            '--no-hosts[Read audit logs and binaries on the hosts listed in pawl.yaml.]' \
            '*--audit[Local audit log file to read; repeatable.]:audit:_files' \
            '*--audit-days[Number of days of rotated audit logs to read.]:audit-days' \
            '*--owners[Ownership file (default\: owners.yaml, if it exists).]:owners:_files' \
            '*--addons[File with additional add-on compatibility data; repeatable.]:addons:_files' \
            '*--waivers[Waivers (default\: those of pawl.yaml, else .pawl-waivers.yaml; where it is ther…]:waivers:_files' \
            '*--binary[Only show the Go build information of this executable or image archive.]:binary:_files' \
            "*--output[How to print it.]:output:(table json yaml csv markdown html)" \
            "*-o[How to print it.]:o:(table json yaml csv markdown html)" \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        watch)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'text' 'json'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '*--to[Target minor version (default\: watch.to, or the next minor).]:to' \
            '--once[Run one scan, then exit.]' \
            '--dry-run[Print the notifications instead of sending them.]' \
            '--show[Show the open findings from the history without scanning.]' \
            "*--output[Output format for --show and --dry-run.]:output:(text json)" \
            "*-o[Output format for --show and --dry-run.]:o:(text json)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        knowledge)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'removals:List removed APIs and their replacements.'
                'stored:List etcd storage versions that newer API servers can no longer read.'
                'gates:List feature gates with their stage and default, and when they were locked or r…'
                'flags:List Kubernetes and etcd flags, and when they were added, deprecated or removed.'
                'fields:List API fields that were removed or became required in kinds that are still se…'
                'releases:List Kubernetes and etcd minor versions with release date, end of life and late…'
                'demands:List each minor version'\''s requirements for etcd, the kernel, cgroups and contai…'
                'plugins:List admission plugins, and when they were added or removed.'
                'configurations:List component configuration kinds, and when they were added or removed.'
                'in-tree:List in-tree volume plugins and cloud providers, and when they were added or re…'
                'disagreements:List conflicts between the sources of the release data, and which value pawl us…'
                'coverage:Show the completeness, sources and date of the release data for a minor version.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                removals)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--from[Only list APIs removed after this minor version.]:from' \
                    '*--to[Only list APIs removed in or before this minor version.]:to' \
                    '--subresources[Include subresource kinds.]' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                stored)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--to[Only list storage versions that this minor version cannot read.]:to' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                gates)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '--removed[Only list removed feature gates.]' \
                    '*--at[Show the feature gates as of this minor version.]:at' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                flags)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '1:Component name, such as kubelet or etcd.' \
                    '--removed[Only list removed flags.]' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                fields)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                releases)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                demands)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                plugins)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                configurations)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                in-tree)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                disagreements)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                coverage)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --corrections=*)
                      compset -P '--corrections='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--target[Kubernetes minor version, such as 1.37.]:target' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--corrections[Your own rows for the tables; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        lab)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'machine:Single machines of a lab.'
                'up:Raise a lab; after an interruption, or with a broken machine, fix it.'
                'down:Take a lab down\: no process, namespace, mount or file of it stays.'
                'list:List the labs of this machine.'
                'status:Show whether each machine runs and serves. Exit code 1 if one does not.'
                'config:Print the path of the lab'\''s pawl.yaml.'
                'kubeconfig:Print the path of the administrator'\''s kubeconfig, which goes through the load b…'
                'ssh:Log in to a machine, or run a command there.'
                'load:Send bounded traffic to the workloads. Exit code 1 if a request failed.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                machine)
                  _arguments -C \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]' \
                    '1: :->cmds' \
                    '*::arg:->args'

                  case $state in
                    cmds)
                      local -a commands
                      commands=(
                        'add:Add a machine. It comes up by itself; an API server must still enter the load b…'
                        'replace:Delete a machine and make it again\: same name, address and data disk.'
                        'remove:Remove a machine with its disks and its address.'
                        'power-off:Cut a machine'\''s power.'
                        'power-on:Start a machine that is off; returns when its SSH server answers.'
                        'reboot:Cut a machine'\''s power and start it; for an orderly reboot use pawl lab ssh NAME…'
                      )
                      _describe -t commands 'command' commands
                      ;;
                    args)
                      case $words[1] in
                        add)
                          case ${words[CURRENT]} in
                            --role=*)
                              compset -P '--role='
                              compadd -- 'etcd' 'control-plane' 'worker' 'load-balancer' 'monitoring' 'mirror'
                              return
                              ;;
                          esac
                          _arguments \
                            '1:Its name.' \
                            "*--role[What it shall be.]:role:(etcd control-plane worker load-balancer monitoring mirror)" \
                            '*--pool[Of its node.]:pool' \
                            '*--name[Which lab.]:name' \
                            '*--kubernetes[Version of its image.]:kubernetes' \
                            '*--etcd[Version of its image.]:etcd' \
                            '*--flag[COMPONENT\:--flag=value, as cloud-init sets it.]:flag' \
                            '--help[Display this message and exit.]' \
                            '-h[Display this message and exit.]' \
                            '--version[Display application version.]'

                          ;;
                        replace)
                          _arguments \
                            '1:Its name.' \
                            '*--name[Which lab.]:name' \
                            '*--kubernetes[Version of its image.]:kubernetes' \
                            '*--etcd[Version of its image.]:etcd' \
                            '*--flag[COMPONENT\:--flag=value, as cloud-init sets it.]:flag' \
                            '*--epoch[Of the pawl process that makes it.]:epoch' \
                            '--blank-disk[Lose the data disk too\: a fault to test.]' \
                            '--help[Display this message and exit.]' \
                            '-h[Display this message and exit.]' \
                            '--version[Display application version.]'

                          ;;
                        remove)
                          _arguments \
                            '1:Its name.' \
                            '*--name[Which lab.]:name' \
                            '--help[Display this message and exit.]' \
                            '-h[Display this message and exit.]' \
                            '--version[Display application version.]'

                          ;;
                        power-off)
                          _arguments \
                            '1:Its name.' \
                            '*--name[Which lab.]:name' \
                            '--gracefully[Press the power button instead of pulling the plug.]' \
                            '--help[Display this message and exit.]' \
                            '-h[Display this message and exit.]' \
                            '--version[Display application version.]'

                          ;;
                        power-on)
                          _arguments \
                            '1:Its name.' \
                            '*--name[Which lab.]:name' \
                            '--help[Display this message and exit.]' \
                            '-h[Display this message and exit.]' \
                            '--version[Display application version.]'

                          ;;
                        reboot)
                          _arguments \
                            '1:Its name.' \
                            '*--name[Which lab.]:name' \
                            '--help[Display this message and exit.]' \
                            '-h[Display this message and exit.]' \
                            '--version[Display application version.]'

                          ;;
                      esac
                      ;;
                  esac
                  ;;
                up)
                  case ${words[CURRENT]} in
                    --layout=*)
                      compset -P '--layout='
                      compadd -- 'pawl' 'kubeadm' 'kubespray'
                      return
                      ;;
                    --topology=*)
                      compset -P '--topology='
                      compadd -- 'external' 'stacked'
                      return
                      ;;
                  esac
                  _arguments \
                    '*--name[Which lab.]:name' \
                    '*--kubernetes[Minor or exact version.]:kubernetes' \
                    '*--etcd[Minor or exact version. Default\: 3.5, or the minor that kubeadm uses.]:etcd' \
                    '*--to[Kubernetes upgrade target for a kubeadm lab'\''s mirror. Default\: the next minor.]:to' \
                    '*--etcd-to[etcd upgrade target for the mirror.]:etcd-to' \
                    "*--layout[Binaries and units, or made by kubeadm, or by kubespray.]:layout:(pawl kubeadm kubespray)" \
                    "*--topology[etcd on own machines, or stacked.]:topology:(external stacked)" \
                    '*--control-planes[How many machines.]:control-planes' \
                    '*--etcd-members[External topology only.]:etcd-members' \
                    '*--workers[How many machines.]:workers' \
                    '*--cri-o[Control planes of kubeadm with CRI-O, not containerd\: the last ones.]:cri-o' \
                    '--crictl[Install crictl on kubeadm nodes. Optional from Kubernetes 1.32.]' \
                    '--no-crictl[Install crictl on kubeadm nodes. Optional from Kubernetes 1.32.]' \
                    '--encryption[Encrypt Secrets at rest.]' \
                    '--monitoring[A Prometheus on a machine of its own.]' \
                    '*--scrape[Seconds between two of its readings.]:scrape' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                down)
                  _arguments \
                    '*--name[Which lab.]:name' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                list)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                status)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '*--name[Which lab.]:name' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                config)
                  _arguments \
                    '*--name[Which lab.]:name' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                kubeconfig)
                  _arguments \
                    '*--name[Which lab.]:name' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                ssh)
                  _arguments \
                    '1:Name of the machine.' \
                    '*:What to run there; a shell without it.' \
                    '*--name[Which lab.]:name' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                load)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '*--name[Which lab.]:name' \
                    '*--rate[Requests a second and workload, at most 200.]:rate' \
                    '*--seconds[How long.]:seconds' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        demo)
          case ${words[CURRENT]} in
            --layout=*)
              compset -P '--layout='
              compadd -- 'kubeadm' 'systemd'
              return
              ;;
            --node-strategy=*)
              compset -P '--node-strategy='
              compadd -- 'replace' 'in-place'
              return
              ;;
          esac
          _arguments \
            '*--name[The lab'\''s name; several demos may run side by side under different names.]:name' \
            "*--layout[How the cluster is laid out\: by kubeadm, with static pods and packages, or as p…]:layout:(kubeadm systemd)" \
            '*--from[The initial Kubernetes version. By default the demo uses the newest pair of min…]:from' \
            '*--to[The target Kubernetes version. The default is the next minor version.]:to' \
            '*--etcd-from[The initial etcd version. The default depends on the layout and on Kubernetes.]:etcd-from' \
            '*--etcd-to[The target etcd version. The default depends on the layout and on Kubernetes.]:etcd-to' \
            '*--workers[How many worker machines.]:workers' \
            "*--node-strategy[replace makes new machines, in-place switches the kubelet on the old ones. kube…]:node-strategy:(replace in-place)" \
            '--keep[Leave the lab running afterwards.]' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        init)
          case ${words[CURRENT]} in
            --kubeconfig=*)
              compset -P '--kubeconfig='
              _files
              return
              ;;
            --inventory=*)
              compset -P '--inventory='
              _files
              return
              ;;
            --ssh-key=*)
              compset -P '--ssh-key='
              _files
              return
              ;;
            --ssh-config=*)
              compset -P '--ssh-config='
              _files
              return
              ;;
            --known-hosts=*)
              compset -P '--known-hosts='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              _files
              return
              ;;
          esac
          _arguments \
            '1:A list of hosts; \"-\" reads it from standard input. Without it the cluster is as…:_files' \
            '*--kubeconfig[Default \$KUBECONFIG, else ~/.kube/config.]:kubeconfig:_files' \
            '*-k[Default \$KUBECONFIG, else ~/.kube/config.]:k:_files' \
            '*--inventory[An Ansible inventory, such as kubespray'\''s\: user, port, key and jump host come f…]:inventory:_files' \
            '*--ssh-user[Who logs in to the hosts; anybody but root needs sudo without a password. Defau…]:ssh-user' \
            '*--ssh-key[Private key without a passphrase; default the first of ~/.ssh/id_ed25519, id_ec…]:ssh-key:_files' \
            '*--ssh-port[Of sshd, on all hosts. Default 22.]:ssh-port' \
            '--ssh-agent[Ask the SSH agent for keys.]' \
            '*--ssh-config[OpenSSH'\''s configuration, such as ~/.ssh/config.]:ssh-config:_files' \
            '*--known-hosts[Where the hosts'\'' keys are. No other is accepted.]:known-hosts:_files' \
            '*--jump[Reach the hosts through this one\: user@host\:port.]:jump' \
            '*--load-balancer[NAME=ADDRESS of the HAProxy before the API servers, where it has another addres…]:load-balancer' \
            '*--output[Where to write; \"-\" is standard output, and then no certificate is kept.]:output:_files' \
            '*-o[Where to write; \"-\" is standard output, and then no certificate is kept.]:o:_files' \
            '*--cluster[The cluster'\''s name; default the kubeconfig'\''s, which kubeadm calls kubernetes.]:cluster' \
            '--force[Overwrite an existing file.]' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        config)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'check:Read pawl.yaml and name all its mistakes at once, each with how to fix it.'
                'schema:Print the JSON Schema of pawl.yaml, for editors and CI.'
                'reference:Print what every setting means, as Markdown.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                check)
                  case ${words[CURRENT]} in
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '--hosts[Log in to every host too, and become root there.]' \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                schema)
                  _arguments \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                reference)
                  _arguments \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        terraform)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'check:Tell what makes the module unsafe for a roll, and the lines that fix it.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                check)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        artifact)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'fetch:Fetch binaries into the cache, verify them, and list them.'
                'import:Take binaries from a directory into the cache, replacing what is there.'
                'list:List what the cache holds, the latest used first.'
                'prune:Remove what was not used for the longest time, and what broken-off builds left.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                fetch)
                  case ${words[CURRENT]} in
                    --from=*)
                      compset -P '--from='
                      _files
                      return
                      ;;
                    --source=*)
                      compset -P '--source='
                      compadd -- 'cache' 'download' 'conda-forge' 'build'
                      return
                      ;;
                    --into=*)
                      compset -P '--into='
                      _files
                      return
                      ;;
                    --processor=*)
                      compset -P '--processor='
                      compadd -- 'amd64' 'arm64'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '1:kubernetes, etcd, or one component.' \
                    '*:One release or several\: 1.36.0 1.37.0.' \
                    '*--from[Look into this directory first.]:from:_files' \
                    "*--source[Ask only these sources, in this order.]:source:(cache download conda-forge build)" \
                    '*--into[Also put the binaries here, under their names.]:into:_files' \
                    "*--processor[That of the hosts; by default the one of this machine.]:processor:(amd64 arm64)" \
                    '*--go-cache[For a build\: default (the machine'\''s own Go caches) or a directory.]:go-cache' \
                    '--keep-go-cache[Keep the build'\''s private Go caches (up to 10 GB).]' \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                import)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '1:Where they lie, each under its own name.:_files' \
                    '2:kubernetes, etcd, or one component.' \
                    '3:Their exact release\: 1.37.0.' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                list)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '--known[List what can be fetched instead of what is there.]' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                prune)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '*--max-gb[Keep at most this many gigabytes; 0 removes everything.]:max-gb' \
                    '--now[Also what was used within the last hour.]' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        data)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'status:Show the version and age of the release data. The exit code is 1 if it is outda…'
                'update:Verify a release data bundle and install it if it is newer than the data in use.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                status)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                update)
                  case ${words[CURRENT]} in
                    --key=*)
                      compset -P '--key='
                      _files
                      return
                      ;;
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                  esac
                  _arguments \
                    '*--from[An HTTPS URL or a file; default\: \$PAWL_DATA_URL.]:from' \
                    '*--key[The Ed25519 public key (PEM) that verifies SOURCE.sig.]:key:_files' \
                    '*--sha256[The bundle'\''s expected SHA-256.]:sha256' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        completion)
          _arguments \
            "1:SHELL:(bash zsh fish)" \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        status)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            "*--output[How to print it.]:output:(table json yaml)" \
            "*-o[How to print it.]:o:(table json yaml)" \
            '--watch[Read again every 2 s until Ctrl-C.]' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        plan)
          case ${words[CURRENT]} in
            --from-state=*)
              compset -P '--from-state='
              _files
              return
              ;;
            --out=*)
              compset -P '--out='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'text' 'table' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '*--to[Kubernetes minor or release\: 1.37 or 1.37.0.]:to' \
            '*--etcd[etcd minor or release (3.6 or 3.6.14), or keep. If kubeadm manages etcd, the de…]:etcd' \
            '*--strategy[PART=HOW, repeatable. PART\: etcd, control-plane or nodes. HOW\: in-place (defaul…]:strategy' \
            '*--only[Only these parts\: etcd, control-plane, nodes.]:only' \
            '*--pool[Only the nodes of this pool.]:pool' \
            '--single-step[Use a canary API server instead of emulation.]' \
            '--allow-untested[Plan a minor that the release data does not cover.]' \
            '*--release[Exact release of a minor\: 1.37=1.37.3.]:release' \
            '--scan[Scan the API'\''s objects for what goes away.]' \
            '--no-scan[Scan the API'\''s objects for what goes away.]' \
            '--hosts[Read what the hosts have in use.]' \
            '--no-hosts[Read what the hosts have in use.]' \
            '--binaries[Ask the target'\''s binaries on this machine.]' \
            '--no-binaries[Ask the target'\''s binaries on this machine.]' \
            '--changelog[Judge the urgent release notes.]' \
            '--no-changelog[Judge the urgent release notes.]' \
            '--inventory[Judge the add-ons for each hop.]' \
            '--no-inventory[Judge the add-ons for each hop.]' \
            '*--from-state[Plan for a saved pawl status -o json, offline.]:from-state:_files' \
            '*--by[Who makes it, as the page knows them; else this shell'\''s user.]:by' \
            '*--out[Also write the plan'\''s JSON here.]:out:_files' \
            "*--output[How to print it.]:output:(text table json yaml)" \
            "*-o[How to print it.]:o:(text table json yaml)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        waive)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The finding code, such as PAWL-W105.' \
            '2:The subject that the finding names; shell wildcards are allowed.' \
            '*--reason[Why the risk is acceptable; shown in the plan.]:reason' \
            '*--by[The owner of the waiver; default\: the current user.]:by' \
            '*--expires[The last valid day (UTC); default\: 30 days from now.]:expires' \
            "*--output[How to print it.]:output:(table json yaml)" \
            "*-o[How to print it.]:o:(table json yaml)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        workloads)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '*--to[The Kubernetes version that new nodes run, a minor or a release; nodes that run…]:to' \
            '*--node[Replace only this node; repeatable. Default\: every worker.]:node' \
            '*--surge[New nodes at a time, or all. Default\: policy.limits.max_surge.]:surge' \
            "*--output[How to print it.]:output:(table json yaml)" \
            "*-o[How to print it.]:o:(table json yaml)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        approve)
          case ${words[CURRENT]} in
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The plan'\''s digest (six digits are enough) or its file; or the id of a run that …' \
            '*:What is approved\: plan if nothing is named, or the names of points of no return.' \
            '*--by[Who approves; by default the user of this shell.]:by' \
            '*--why[The reason, such as a change'\''s number. It is kept, and needed for a run that ha…]:why' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        run)
          case ${words[CURRENT]} in
            --fleet=*)
              compset -P '--fleet='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:A plan'\''s file or digest, or a run'\''s id; by default the run that is not over, el…' \
            '--wait[Wait at a point of no return for its approval (pawl approve in another shell), …]' \
            '--no-wait[Wait at a point of no return for its approval (pawl approve in another shell), …]' \
            '--dry-run[Change nothing\: run on a simulated copy of the cluster, and list the changes.]' \
            '--probe[Send small requests meanwhile, and measure what users notice.]' \
            '--no-probe[Send small requests meanwhile, and measure what users notice.]' \
            '*--now[Run outside of windows and in freezes too, for this reason, which is kept. It c…]:now' \
            '*--fleet[A fleet.yaml whose windows and freezes hold this run too, and whose page.url is…]:fleet:_files' \
            "*--output[How to print it.]:output:(table json)" \
            "*-o[How to print it.]:o:(table json)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        pause)
          case ${words[CURRENT]} in
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The run'\''s id; by default the newest.' \
            '*--why[The reason, kept in the journal and the report.]:why' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        resume)
          case ${words[CURRENT]} in
            --fleet=*)
              compset -P '--fleet='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The run'\''s id; by default the newest.' \
            '--probe[As in pawl run.]' \
            '--no-probe[As in pawl run.]' \
            '*--fleet[As in pawl run.]:fleet:_files' \
            "*--output[How to print it.]:output:(table json)" \
            "*-o[How to print it.]:o:(table json)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        abort)
          case ${words[CURRENT]} in
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The run'\''s id; by default the newest.' \
            '*--why[The reason, kept in the journal and the report.]:why' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        rollback)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The run'\''s id; by default the newest.' \
            '*--to-step[Keep this step and all before it; by default the last step before the newest pa…]:to-step' \
            '--yes[Approve the way back as yourself and take it now.]' \
            '-y[Approve the way back as yourself and take it now.]' \
            '--probe[As in pawl run.]' \
            '--no-probe[As in pawl run.]' \
            "*--output[How to print it.]:output:(table json)" \
            "*-o[How to print it.]:o:(table json)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        etcd)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'snapshot:Save a snapshot of etcd on this machine, and verify its checksum.'
                'restore:Restore a snapshot on every etcd member. All writes since the snapshot are lost.'
                'verify:Wait until every etcd member serves a restored revision.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                snapshot)
                  case ${words[CURRENT]} in
                    --directory=*)
                      compset -P '--directory='
                      _files
                      return
                      ;;
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--directory[Where to save it; by default backup.directory of pawl.yaml.]:directory:_files' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                restore)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '1:A snapshot from pawl etcd snapshot, from a run, or from etcdctl snapshot save.:_files' \
                    '--yes[Do not prompt for confirmation.]' \
                    '-y[Do not prompt for confirmation.]' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                verify)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--revision[The lowest acceptable revision\: that of the snapshot plus any --bump-revision.]:revision' \
                    '*--token[The --initial-cluster-token of the restore, to verify the member IDs as well.]:token' \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        runs)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            "*--output[How to print it.]:output:(table json yaml)" \
            "*-o[How to print it.]:o:(table json yaml)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        fleet)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'approve:Approve the plans of a wave that wait for it, once you have seen what they do.'
                'plan:Print when each cluster would begin and be done, before anybody approves anythi…'
                'status:Show how each cluster stands, and why some wait.'
                'run:Start the runs that may begin now, each as a process of its own, and return.'
                'work:Begin the runs whose turn has come, and go on with those that another worker ha…'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                approve)
                  case ${words[CURRENT]} in
                    --fleet=*)
                      compset -P '--fleet='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '1:Its name in fleet.yaml.' \
                    '*:What is approved\: plan if nothing is named, or the names of points of no return.' \
                    '--yes[Show them, and approve them without asking.]' \
                    '-y[Show them, and approve them without asking.]' \
                    '*--by[Who approves; by default the user of this shell.]:by' \
                    '*--why[The reason, such as a change'\''s number. It is kept.]:why' \
                    '*--fleet[The file that names clusters and waves.]:fleet:_files' \
                    '*-f[The file that names clusters and waves.]:f:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                plan)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --fleet=*)
                      compset -P '--fleet='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '--ics[Print iCalendar instead.]' \
                    '*--fleet[The file that names clusters and waves.]:fleet:_files' \
                    '*-f[The file that names clusters and waves.]:f:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                status)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --fleet=*)
                      compset -P '--fleet='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--fleet[The file that names clusters and waves.]:fleet:_files' \
                    '*-f[The file that names clusters and waves.]:f:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                run)
                  case ${words[CURRENT]} in
                    --fleet=*)
                      compset -P '--fleet='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '--dry-run[Say which would begin, and start none.]' \
                    '*--fleet[The file that names clusters and waves.]:fleet:_files' \
                    '*-f[The file that names clusters and waves.]:f:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                work)
                  case ${words[CURRENT]} in
                    --fleet=*)
                      compset -P '--fleet='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*:Names of the clusters that this machine reaches, or patterns of them; all by de…' \
                    '*--fleet[The file that names clusters and waves.]:fleet:_files' \
                    '*-f[The file that names clusters and waves.]:f:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        serve)
          _arguments \
            '*:A fleet.yaml, or the pawl.yaml of each cluster.:_files' \
            '*--listen[Address and port, over page.listen.]:listen' \
            '--run[Start what may begin by the waves of fleet.yaml, as pawl fleet run does. Where …]' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        report)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'md' 'json' 'yaml' 'html' 'svg'
              return
              ;;
            --out=*)
              compset -P '--out='
              _files
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:Id of the run (pawl runs); the newest without it.' \
            "*--output[How to print it.]:output:(md json yaml html svg)" \
            "*-o[How to print it.]:o:(md json yaml html svg)" \
            '*--out[Directory for report.md, .json, .html and .svg, instead of the terminal.]:out:_files' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        watch-upgrade)
          case ${words[CURRENT]} in
            --kubeconfig=*)
              compset -P '--kubeconfig='
              _files
              return
              ;;
            --out=*)
              compset -P '--out='
              _files
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '*:The program and its arguments, behind --.' \
            '*--kubeconfig[The API alone, with this kubeconfig and no pawl.yaml.]:kubeconfig:_files' \
            '*--after[Seconds that are measured after its end\: what it has left behind may still rest…]:after' \
            '*--out[Directory for report.md, .json, .html and .svg; default pawl-report-RUN.]:out:_files' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        support-bundle)
          case ${words[CURRENT]} in
            --out=*)
              compset -P '--out='
              _files
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:The ID of the run. Defaults to the newest run.' \
            '*--out[The archive to write. Defaults to pawl-support-TIMESTAMP.tar.gz.]:out:_files' \
            '--offline[Do not contact the cluster or its hosts.]' \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        verify)
          case ${words[CURRENT]} in
            --output=*)
              compset -P '--output='
              compadd -- 'table' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments -C \
            '--history[Replay the judge over the past instead.]' \
            '*--windows[Past windows to replay.]:windows' \
            '*--days[How far back they reach.]:days' \
            '*--new[Nodes to take for new; without it those at the plan'\''s, or the newest, version.]:new' \
            '*--minutes[Judge the last minutes; without it since the run'\''s first new node, or 30.]:minutes' \
            '*--gate[Only these gates.]:gate' \
            '--all[List what is not measured too.]' \
            "*--output[How to print it.]:output:(table json yaml)" \
            "*-o[How to print it.]:o:(table json yaml)" \
            '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
            '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'gates:List the gates that hold here\: the shipped ones with this cluster'\''s numbers, an…'
                'pack:Run the checks of a verification pack once.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                gates)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                pack)
                  case ${words[CURRENT]} in
                    --phase=*)
                      compset -P '--phase='
                      compadd -- 'before' 'during' 'after'
                      return
                      ;;
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '1:The pack'\''s file.:_files' \
                    "*--phase[Which of its checks.]:phase:(before during after)" \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        gitops)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'plan:Print what a merge will do, as Markdown for the pull request. Nothing is change…'
                'apply:Run what was merged to the protected branch. The merge is the approval.'
                'promote:Offer the versions of one environment to the next, with the report on their run…'
                'revert:Show what of the last version change can be taken back, and offer that as a com…'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                plan)
                  _arguments \
                    '1:Folder of the environment, with its pawl.yaml.:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                apply)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json'
                      return
                      ;;
                  esac
                  _arguments \
                    '1:Folder of the environment, with its pawl.yaml.:_files' \
                    '*--branch[The protected branch. Set it in the CI job; pawl.yaml cannot override it.]:branch' \
                    '--again[Also where somebody has ended the run of this merge, taken it back, or upgraded…]' \
                    '--probe[As in pawl run.]' \
                    '--no-probe[As in pawl run.]' \
                    "*--output[How to print it.]:output:(table json)" \
                    "*-o[How to print it.]:o:(table json)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                promote)
                  _arguments \
                    '1:Environment in which the versions were proven.:_files' \
                    '2:The next one.:_files' \
                    '*--accept[FIGURE=WHY, repeatable\: a missed target that says nothing against the versions.…]:accept' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                revert)
                  _arguments \
                    '1:Folder of the environment, with its pawl.yaml.:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        probe)
          _arguments -C \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'start:Start the prober in the background, unless it runs already.'
                'stop:End the prober. It first reads back every etcd write that was acknowledged.'
                'status:Show whether the prober runs and what it has seen. Exit code 1 if it does not r…'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                start)
                  case ${words[CURRENT]} in
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--max-hours[It ends by itself after this; default probes.max_hours.]:max-hours' \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                stop)
                  case ${words[CURRENT]} in
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                status)
                  case ${words[CURRENT]} in
                    --output=*)
                      compset -P '--output='
                      compadd -- 'table' 'json' 'yaml'
                      return
                      ;;
                    --config=*)
                      compset -P '--config='
                      _files
                      return
                      ;;
                  esac
                  _arguments \
                    "*--output[How to print it.]:output:(table json yaml)" \
                    "*-o[How to print it.]:o:(table json yaml)" \
                    '*--config[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:config:_files' \
                    '*-c[pawl.yaml; default \$PAWL_CONFIG, else ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
      esac
      ;;
  esac
}
