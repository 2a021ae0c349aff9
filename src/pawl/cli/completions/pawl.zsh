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
        'fleet:Upgrade many clusters in waves, and preview the schedule.'
        'gitops:Upgrade through pull requests\: change a version, review the plan, and merge to …'
        'versions:Show the end-of-life date, each upgrade policy'\''s recommendation, and a one-year…'
        'changelog:List urgent release notes, breaking changes, removals and deprecations between …'
        'lint:Check manifests for incompatibilities with a Kubernetes minor version.'
        'scan:Scan a live cluster for incompatibilities with a Kubernetes minor version (read…'
        'inventory:List Kubernetes API clients with their owner, chart, library and upgrade compat…'
        'watch:Scan the cluster periodically, serve metrics, and notify owners once per new fi…'
        'knowledge:Show the release data that the checks use, derived from upstream source code (d…'
        'maintain:Plan rolling maintenance, such as reboots, without changing the Kubernetes vers…'
        'etcd:Save an etcd snapshot, or restore one on every member.'
        'config:Validate pawl.yaml, or print its schema or settings reference.'
        'artifact:Download and cache Kubernetes and etcd binaries, verifying each by its SHA-256.'
        'data:Show and update the data about Kubernetes and etcd releases.'
        'support-bundle:Write the configuration, plan, events, report, status and logs to one archive.'
        'probe:Send small synthetic requests to the cluster, and record failures and latency.'
        'verify:Check from metrics whether upgraded nodes serve users as well as old nodes do.'
        'watch-upgrade:Run another tool'\''s upgrade command, measure the user impact, and write a report.'
        'completion:Print the completion script of SHELL.'
        'version:Print the version of pawl.'
        'help:List all commands, or show the options and examples of one command.'
        'demo:Upgrade a simulated cluster in a few seconds, without root or network access.'
        'init:Generate a pawl.yaml by inspecting the cluster over its API and SSH, and list a…'
        'status:Show the live version and health of every component, querying each one directly.'
        'upgrade:Plan an upgrade, prompt for confirmation, run it, and print a summary of the re…'
        'plan:Create an upgrade plan, and show its duration, downtime, points of no return an…'
        'workloads:Show how each pod will be moved off the old nodes, and what would block the mov…'
        'rehearse:Run a plan'\''s upgrade and rollback in a sandbox, on a copy of the cluster'\''s own …'
        'waive:Accept a blocker, so that it no longer prevents a plan.'
        'approve:Approve a plan, or a point of no return in it, by the plan'\''s digest.'
        'run:Run an approved plan, or continue a run that was stopped or killed.'
        'pause:Pause a run at its next safe point. The current step finishes and no new step s…'
        'resume:Resume a paused or failed run. A failed step is retried, and its retry count is…'
        'abort:Abort a run, and revert its cordons, taints and load balancer changes.'
        'rollback:Show the nearest available rollback path. With --yes, run it.'
        'runs:List runs and their status, newest first.'
        'report:Report on a run\: its steps, versions, user impact and reverted temporary change…'
        'serve:Serve a web UI with the live status of clusters, listing those that need attent…'
      )
      _describe -t commands 'command' commands
      ;;
    args)
      case $words[1] in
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
                'approve:Review and approve all plans in a wave that are waiting for approval.'
                'plan:Print when each cluster'\''s upgrade would start and finish. No approval is needed.'
                'status:Show the upgrade status of each cluster, and why it is waiting.'
                'run:Start each run that is due as a background process, and exit.'
                'work:Run a worker that starts due runs and takes over the runs of stopped workers.'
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
                    '1:The name of the wave in fleet.yaml.' \
                    '*:The points of no return to approve, or plan (the default) for the plan itself.' \
                    '--yes[Show the plans and approve them without a prompt.]' \
                    '-y[Show the plans and approve them without a prompt.]' \
                    '*--by[The name of the approver. Defaults to the current user.]:by' \
                    '*--reason[The reason to record in the journal, such as a change ticket number.]:reason' \
                    '*--fleet[The file that defines the clusters and waves.]:fleet:_files' \
                    '*-f[The file that defines the clusters and waves.]:f:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '--ics[Print the schedule in iCalendar format.]' \
                    '*--fleet[The file that defines the clusters and waves.]:fleet:_files' \
                    '*-f[The file that defines the clusters and waves.]:f:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--fleet[The file that defines the clusters and waves.]:fleet:_files' \
                    '*-f[The file that defines the clusters and waves.]:f:_files' \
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
                    '--dry-run[List the runs that would start, without starting them.]' \
                    '*--fleet[The file that defines the clusters and waves.]:fleet:_files' \
                    '*-f[The file that defines the clusters and waves.]:f:_files' \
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
                    '*:Names or patterns of the clusters that this machine can reach. Defaults to all …' \
                    '*--fleet[The file that defines the clusters and waves.]:fleet:_files' \
                    '*-f[The file that defines the clusters and waves.]:f:_files' \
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
                'plan:Print the upgrade plan for a pull request as Markdown, without changing anythin…'
                'apply:Upgrade to the versions merged to the protected branch. The merge counts as the…'
                'promote:Promote one environment'\''s versions to the next, with the run report as evidence.'
                'revert:Show which parts of the last version change can be reverted, and commit that re…'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                plan)
                  _arguments \
                    '1:The environment'\''s directory, with its pawl.yaml.:_files' \
                    '--rehearse[Add a rehearsal of the plan. This is the default if policy.require_rehearsal is…]' \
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
                    '1:The environment'\''s directory, with its pawl.yaml.:_files' \
                    '*--branch[The protected branch. Set this option in the CI job, because pawl.yaml cannot o…]:branch' \
                    '--reapply[Apply the merge even if its run was aborted or rolled back, or the cluster is n…]' \
                    '*--accept-rehearsal[Continue even if the rehearsal that policy.require_rehearsal requires fails. Th…]:accept-rehearsal' \
                    '--probe[Measure the user impact, as in pawl run.]' \
                    '--no-probe[Measure the user impact, as in pawl run.]' \
                    "*--output[The output format.]:output:(table json)" \
                    "*-o[The output format.]:o:(table json)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                promote)
                  _arguments \
                    '1:The environment in which the versions were tested.:_files' \
                    '2:The environment to promote them to.:_files' \
                    '*--accept[METRIC=REASON, repeatable. Accept a missed target that the new versions did not…]:accept' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                revert)
                  _arguments \
                    '1:The environment'\''s directory, with its pawl.yaml.:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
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
            '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
            "*--output[The output format.]:output:(text json yaml ics)" \
            "*-o[The output format.]:o:(text json yaml ics)" \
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
            "*--output[The output format.]:output:(markdown json html)" \
            "*-o[The output format.]:o:(markdown json html)" \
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
            "*--output[The output format.]:output:(text json sarif junit markdown)" \
            "*-o[The output format.]:o:(text json sarif junit markdown)" \
            '--fix[Rewrite manifests that only need a new apiVersion.]' \
            '*--exclude[Skip paths that match this glob pattern, such as '\''test/*'\''; repeatable.]:exclude' \
            "*--fail-on[Lowest severity that causes a nonzero exit code. With 'blockers', warnings and …]:fail-on:(warnings blockers)" \
            '*--waivers[Waivers file (default\: .pawl-waivers.yaml, if it exists).]:waivers:_files' \
            '*--owners[CODEOWNERS file (default\: the one in the repository).]:owners:_files' \
            '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
            '*--to[Target minor version, such as 1.37 (default\: the cluster'\''s next minor version).]:to' \
            '*--kube-version[Target minor version, such as 1.37 (default\: the cluster'\''s next minor version).]:kube-version' \
            '*--config[Path to pawl.yaml (\$PAWL_CONFIG). Enables scanning hosts and their audit logs.]:config:_files' \
            '*-c[Path to pawl.yaml (\$PAWL_CONFIG). Enables scanning hosts and their audit logs.]:c:_files' \
            '*--kubeconfig[Use only the Kubernetes API with this kubeconfig, not pawl.yaml.]:kubeconfig:_files' \
            '*--context[Use this context of --kubeconfig, \$KUBECONFIG or ~/.kube/config.]:context' \
            '*--audit-log[Local audit log file to read, plain or .gz; repeatable.]:audit-log:_files' \
            '*--audit-days[Number of days of audit logs to read. Older calls are graded as stale.]:audit-days' \
            "*--output[The output format.]:output:(text json sarif junit markdown)" \
            "*-o[The output format.]:o:(text json sarif junit markdown)" \
            '*--waivers[The waiver file. Defaults to the one in pawl.yaml, or .pawl-waivers.yaml if it …]:waivers:_files' \
            '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
            '*--to[Target minor version, such as 1.37 (default\: the next minor version).]:to' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '*--kubeconfig[Use only the Kubernetes API with this kubeconfig, not pawl.yaml.]:kubeconfig:_files' \
            '*--context[Use this context of --kubeconfig, \$KUBECONFIG or ~/.kube/config.]:context' \
            '--hosts[Read audit logs and binaries on the hosts listed in pawl.yaml.]' \
            '--no-hosts[Read audit logs and binaries on the hosts listed in pawl.yaml.]' \
            '*--audit[Local audit log file to read; repeatable.]:audit:_files' \
            '*--audit-days[Number of days of rotated audit logs to read.]:audit-days' \
            '*--owners[Ownership file (default\: owners.yaml, if it exists).]:owners:_files' \
            '*--addons[File with additional add-on compatibility data; repeatable.]:addons:_files' \
            '*--waivers[The waiver file. Defaults to the one in pawl.yaml, or .pawl-waivers.yaml if it …]:waivers:_files' \
            '*--binary[Only show the Go build information of this executable or image archive.]:binary:_files' \
            "*--output[The output format.]:output:(table json yaml csv markdown html)" \
            "*-o[The output format.]:o:(table json yaml csv markdown html)" \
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
            '*--to[Target minor version (default\: watch.to, or the next minor version).]:to' \
            '--once[Run one scan, then exit.]' \
            '--dry-run[Print the notifications instead of sending them.]' \
            '--show[Show the open findings from the history without scanning.]' \
            "*--output[Output format for --show and --dry-run.]:output:(text json)" \
            "*-o[Output format for --show and --dry-run.]:o:(text json)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                'storage-versions:List etcd storage versions that newer API servers can no longer read.'
                'gates:List feature gates with their stage and default, and when they were locked or r…'
                'flags:List Kubernetes and etcd flags, and when they were added, deprecated or removed.'
                'fields:List API fields that were removed or became required in kinds that are still se…'
                'releases:List Kubernetes and etcd minor versions with release date, end of life and late…'
                'requirements:List each minor version'\''s requirements for etcd, the kernel, cgroups and contai…'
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                storage-versions)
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
                requirements)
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--corrections[A file of release data overrides; repeatable.]:corrections:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
          ;;
        maintain)
          case ${words[CURRENT]} in
            --reboot=*)
              compset -P '--reboot='
              compadd -- 'never' 'if-required' 'always'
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
            '*--hook[Run this hook from pawl.yaml once on each node. Repeatable.]:hook' \
            "*--reboot[Whether to reboot the hosts. By default, policy.reboot applies to drains.]:reboot:(never if-required always)" \
            '*--containerd[Install this containerd release (2.1.9) while each node is drained.]:containerd' \
            '--renew-certificates[Renew the control plane certificates that kubeadm manages.]' \
            '--defragment-etcd[Defragment the etcd members, one at a time.]' \
            '*--pool[Maintain only this node pool, control-plane or etcd.]:pool' \
            '*--by[The author'\''s user name in the web UI. Defaults to the current user.]:by' \
            '*--out[Also write the plan to this file as JSON.]:out:_files' \
            '--details[Also show every step.]' \
            "*--output[The output format.]:output:(text table json yaml)" \
            "*-o[The output format.]:o:(text table json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                    '*--directory[The directory for the snapshot. Defaults to backup.directory in pawl.yaml.]:directory:_files' \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                    '--finish[Finish a restore that was interrupted after etcd was verified. pawl only restar…]' \
                    '--allow-other-cluster[Restore the snapshot even if it appears to belong to another cluster.]' \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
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
                'check:Validate pawl.yaml and list every error, with instructions for fixing it.'
                'schema:Print the JSON Schema of pawl.yaml, for editors and CI.'
                'reference:Print the reference of all settings as Markdown.'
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
                    '--hosts[Also check that pawl can log in to every host and become root.]' \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                'import:Import binaries from a directory into the cache, replacing any cached copies.'
                'list:List the cached artifacts, most recently used first.'
                'prune:Remove the least recently used artifacts and the files left by interrupted fetc…'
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
                    --into=*)
                      compset -P '--into='
                      _files
                      return
                      ;;
                    --arch=*)
                      compset -P '--arch='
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
                    '*:One or more releases\: 1.36.0 1.37.0.' \
                    '*--from[Search this directory first.]:from:_files' \
                    '*--source[Use only these sources\: cache, download or module\:Class.]:source' \
                    '*--into[Also copy the binaries to this directory.]:into:_files' \
                    "*--arch[The CPU architecture of the hosts. Defaults to that of this machine.]:arch:(amd64 arm64)" \
                    '*--max-cache-gb[The cache'\''s size limit. Defaults to artifacts.max_cache_gb.]:max-cache-gb' \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    '1:The directory that contains the binaries.:_files' \
                    '2:kubernetes, etcd, or one component.' \
                    '3:The exact release of the binaries\: 1.37.0.' \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    '--known[List the components that pawl can fetch, instead of the cached ones.]' \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    '--now[Also remove artifacts used within the last hour.]' \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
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
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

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
                'start:Start the prober in the background, unless it is already running.'
                'stop:Stop the prober, after it has read back every etcd write that was acknowledged.'
                'status:Show the prober'\''s status and measurements. The exit code is 1 if it is not runn…'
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
                    '*--max-hours[Stop after this many hours. Defaults to probes.max_hours.]:max-hours' \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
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
            '--backtest[Backtest the checks on past data instead.]' \
            '*--windows[The number of past time windows to backtest.]:windows' \
            '*--days[The number of past days to backtest.]:days' \
            '*--new[Nodes to treat as upgraded. Defaults to the nodes that run the plan'\''s target ve…]:new' \
            '*--minutes[Minutes of metrics to evaluate. Defaults to the time since the run upgraded its…]:minutes' \
            '*--check[Run only these checks.]:check' \
            '--all[Also list checks that have no data.]' \
            "*--output[The output format.]:output:(table json yaml)" \
            "*-o[The output format.]:o:(table json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]' \
            '1: :->cmds' \
            '*::arg:->args'

          case $state in
            cmds)
              local -a commands
              commands=(
                'checks:List the active metric checks, both built-in and custom, with this cluster'\''s th…'
                'pack:Run the checks of a verification pack once.'
              )
              _describe -t commands 'command' commands
              ;;
            args)
              case $words[1] in
                checks)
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
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
                    '1:The verification pack file.:_files' \
                    "*--phase[The phase whose checks to run.]:phase:(before during after)" \
                    "*--output[The output format.]:output:(table json yaml)" \
                    "*-o[The output format.]:o:(table json yaml)" \
                    '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
                    '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
                    '--help[Display this message and exit.]' \
                    '-h[Display this message and exit.]' \
                    '--version[Display application version.]'

                  ;;
              esac
              ;;
          esac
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
            '*:The command and its arguments, after --.' \
            '*--kubeconfig[Use only the Kubernetes API with this kubeconfig, not pawl.yaml.]:kubeconfig:_files' \
            '*--context[Use this context of --kubeconfig, \$KUBECONFIG or ~/.kube/config.]:context' \
            '*--after[Seconds to keep measuring after the command exits, while components may still r…]:after' \
            '*--out[The directory for report.md, .json, .html and .svg. Defaults to pawl-report-RUN.]:out:_files' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        completion)
          _arguments \
            "1:SHELL:(bash zsh fish)" \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        version)
          _arguments \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        help)
          _arguments \
            '*:The name of the command.' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        demo)
          case ${words[CURRENT]} in
            --dir=*)
              compset -P '--dir='
              _files
              return
              ;;
          esac
          _arguments \
            "1:What happens during the upgrade.:(upgrade crash bad-release blocked-drain sandbox)" \
            '*--dir[The directory for the simulated cluster. An earlier, unmodified demo in it is r…]:dir:_files' \
            '*--speed[Simulated seconds per real second.]:speed' \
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
            --kubespray=*)
              compset -P '--kubespray='
              _files
              return
              ;;
            --ssh-key=*)
              compset -P '--ssh-key='
              _files
              return
              ;;
            --sudo-password-file=*)
              compset -P '--sudo-password-file='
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
            --etcd-ca=*)
              compset -P '--etcd-ca='
              _files
              return
              ;;
            --etcd-cert=*)
              compset -P '--etcd-cert='
              _files
              return
              ;;
            --etcd-key=*)
              compset -P '--etcd-key='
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
            '1:A file that lists the hosts, or \"-\" for standard input. By default, hosts are d…:_files' \
            '*--kubeconfig[The cluster'\''s kubeconfig. Defaults to \$KUBECONFIG, then ~/.kube/config.]:kubeconfig:_files' \
            '*-k[The cluster'\''s kubeconfig. Defaults to \$KUBECONFIG, then ~/.kube/config.]:k:_files' \
            '*--context[The kubeconfig context to use instead of the current one. The context is copied…]:context' \
            '*--inventory[An Ansible inventory, such as kubespray'\''s, that supplies the default SSH user, …]:inventory:_files' \
            '*--kubespray[The Kubespray checkout that manages the cluster. By default, pawl looks for it …]:kubespray:_files' \
            '*--ssh-user[The SSH user. Defaults to the user that ssh would use. Any user but root needs …]:ssh-user' \
            '*--ssh-key[A private key to offer before those of the OpenSSH configuration and the SSH ag…]:ssh-key:_files' \
            '*--ssh-port[The SSH port of all hosts. Defaults to the port that ssh would use.]:ssh-port' \
            '*--sudo-password-file[A file with the sudo password. By default, pawl reads \$PAWL_SUDO_PASSWORD or pr…]:sudo-password-file:_files' \
            '*--ssh-config[An OpenSSH configuration file to use instead of ~/.ssh/config.]:ssh-config:_files' \
            '*--known-hosts[The file with the trusted SSH host keys, instead of those that ssh would use.]:known-hosts:_files' \
            '*--jump[The SSH jump host, as user@host\:port.]:jump' \
            '*--load-balancer[NAME=ADDRESS of the HAProxy host in front of the API servers, if its SSH addres…]:load-balancer' \
            '--no-ssh[Do not log in to any host. pawl can then check the cluster and replace its mach…]' \
            '*--etcd-endpoints[With --no-ssh, the etcd client URLs, separated by commas. Defaults to those tha…]:etcd-endpoints' \
            '*--etcd-ca[With --no-ssh, the CA certificate of etcd. Without it, pawl does not access etc…]:etcd-ca:_files' \
            '*--etcd-cert[With --no-ssh, a client certificate for etcd.]:etcd-cert:_files' \
            '*--etcd-key[With --no-ssh, the private key of that certificate.]:etcd-key:_files' \
            '*--output[The file to write, or \"-\" for standard output, in which case no certificate is …]:output:_files' \
            '*-o[The file to write, or \"-\" for standard output, in which case no certificate is …]:o:_files' \
            '*--cluster[The cluster'\''s name. Defaults to its name in the kubeconfig (kubernetes with kub…]:cluster' \
            '--force[Overwrite an existing file.]' \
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
            "*--output[The output format.]:output:(table json yaml)" \
            "*-o[The output format.]:o:(table json yaml)" \
            '--watch[Refresh every 2 seconds until you press Ctrl-C.]' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        upgrade)
          case ${words[CURRENT]} in
            --reboot=*)
              compset -P '--reboot='
              compadd -- 'never' 'if-required' 'always'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '*--to[The target Kubernetes minor version (1.37) or release (1.37.0).]:to' \
            '*--etcd[The target etcd minor version or release, or keep, as in pawl plan.]:etcd' \
            '*--containerd[Install this containerd release (2.1.9) while each node is drained.]:containerd' \
            '*--hook[Run this hook from pawl.yaml once on each node. Repeatable.]:hook' \
            "*--reboot[Whether to reboot the hosts. By default, policy.reboot applies to drains.]:reboot:(never if-required always)" \
            '--yes[Approve the plan and all of its points of no return without prompting.]' \
            '-y[Approve the plan and all of its points of no return without prompting.]' \
            '*--rehearse[Rehearse the plan without prompting, or do not offer a rehearsal. With --yes, t…]:rehearse' \
            '--no-rehearse[Rehearse the plan without prompting, or do not offer a rehearsal. With --yes, t…]' \
            '--probe[Measure the user impact, as in pawl run.]' \
            '--no-probe[Measure the user impact, as in pawl run.]' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        plan)
          case ${words[CURRENT]} in
            --reboot=*)
              compset -P '--reboot='
              compadd -- 'never' 'if-required' 'always'
              return
              ;;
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
            '*--to[Target Kubernetes minor version (1.37) or release (1.37.0).]:to' \
            '*--etcd[Target etcd minor version (3.6) or release (3.6.14), or keep. If kubeadm manage…]:etcd' \
            '*--only[Upgrade only these parts\: etcd, control-plane, nodes.]:only' \
            '*--pool[Upgrade only the nodes in this pool.]:pool' \
            '*--containerd[Install this containerd release (2.1.9) while each node is drained.]:containerd' \
            '*--hook[Run this hook from pawl.yaml once on each node. Repeatable.]:hook' \
            "*--reboot[Whether to reboot the hosts. By default, policy.reboot applies to drains.]:reboot:(never if-required always)" \
            '--single-step[Upgrade a canary API server first, instead of using --emulated-version.]' \
            '--allow-untested[Allow a minor version that the release data does not cover.]' \
            '*--release[Pin a minor version to a release, as in 1.37=1.37.3.]:release' \
            '--scan[Scan API objects for removed APIs and fields.]' \
            '--no-scan[Scan API objects for removed APIs and fields.]' \
            '--hosts[Check the flags and features used on the hosts.]' \
            '--no-hosts[Check the flags and features used on the hosts.]' \
            '--binaries[Test the target binaries on this machine.]' \
            '--no-binaries[Test the target binaries on this machine.]' \
            '--changelog[Check the urgent release notes.]' \
            '--no-changelog[Check the urgent release notes.]' \
            '--inventory[Check add-on compatibility with each minor version.]' \
            '--no-inventory[Check add-on compatibility with each minor version.]' \
            '*--from-state[Plan offline from the saved output of pawl status -o json.]:from-state:_files' \
            '*--by[The author'\''s user name in the web UI. Defaults to the current user.]:by' \
            '*--out[Also write the plan to this file as JSON.]:out:_files' \
            '--details[Also show every step, release note and checksum.]' \
            "*--output[The output format.]:output:(text table json yaml)" \
            "*-o[The output format.]:o:(text table json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '*--to[The Kubernetes minor version or release for the new nodes. Nodes that already r…]:to' \
            '*--node[Replace only this node; repeatable. Default\: every worker.]:node' \
            '*--surge[The number of new nodes to add at a time, or all. Default\: policy.limits.max_su…]:surge' \
            "*--output[The output format.]:output:(table json yaml)" \
            "*-o[The output format.]:o:(table json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        rehearse)
          case ${words[CURRENT]} in
            --snapshot=*)
              compset -P '--snapshot='
              _files
              return
              ;;
            --output=*)
              compset -P '--output='
              compadd -- 'text' 'json' 'yaml'
              return
              ;;
            --config=*)
              compset -P '--config='
              _files
              return
              ;;
          esac
          _arguments \
            '1:A plan digest or a plan file. Defaults to the newest plan.' \
            '*--snapshot[An existing etcd snapshot of this cluster. By default, pawl takes a temporary s…]:snapshot:_files' \
            "*--output[The output format.]:output:(text json yaml)" \
            "*-o[The output format.]:o:(text json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            "*--output[The output format.]:output:(table json yaml)" \
            "*-o[The output format.]:o:(table json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:The plan'\''s digest (at least six digits) or file, or the ID of a run.' \
            '*:The points of no return to approve, plan (the default) for the plan itself, or …' \
            '*--by[The name of the approver. Defaults to the current user.]:by' \
            '*--reason[The reason to record, such as a change ticket number. Required for a run and fo…]:reason' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:A plan file, a plan digest or a run ID. Defaults to the unfinished run, or else…' \
            '--wait[Wait for approval at a point of no return (run pawl approve in another shell), …]' \
            '--no-wait[Wait for approval at a point of no return (run pawl approve in another shell), …]' \
            '--dry-run[Run against a simulated copy of the cluster and list the changes, without makin…]' \
            '--prepare[Only copy the plan'\''s binaries and images to the hosts, so that the run is short…]' \
            '--probe[Send small synthetic requests during the run to measure the user impact.]' \
            '--no-probe[Send small synthetic requests during the run to measure the user impact.]' \
            '*--now[Ignore maintenance windows and change freezes until the run finishes. The value…]:now' \
            '*--fleet[A fleet.yaml whose windows and freezes also apply to this run, and whose web_ui…]:fleet:_files' \
            "*--output[The output format.]:output:(table json)" \
            "*-o[The output format.]:o:(table json)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:The ID of the run. Defaults to the latest run.' \
            '*--reason[The reason to record in the journal and the report.]:reason' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:The ID of the run. Defaults to the latest run.' \
            '--probe[Measure the user impact, as in pawl run.]' \
            '--no-probe[Measure the user impact, as in pawl run.]' \
            '*--fleet[A fleet.yaml whose windows and freezes also apply, as in pawl run.]:fleet:_files' \
            "*--output[The output format.]:output:(table json)" \
            "*-o[The output format.]:o:(table json)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:The ID of the run. Defaults to the latest run.' \
            '*--reason[The reason to record in the journal and the report.]:reason' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:The ID of the run. Defaults to the latest run.' \
            '*--to-step[Keep this step and all earlier ones. Defaults to the last step before the lates…]:to-step' \
            '--yes[Approve the rollback as the current user and run it now.]' \
            '-y[Approve the rollback as the current user and run it now.]' \
            '--probe[Measure the user impact, as in pawl run.]' \
            '--no-probe[Measure the user impact, as in pawl run.]' \
            "*--output[The output format.]:output:(table json)" \
            "*-o[The output format.]:o:(table json)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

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
            "*--output[The output format.]:output:(table json yaml)" \
            "*-o[The output format.]:o:(table json yaml)" \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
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
            '1:The ID of the run (see pawl runs). Defaults to the latest run.' \
            "*--output[The output format.]:output:(md json yaml html svg)" \
            "*-o[The output format.]:o:(md json yaml html svg)" \
            '--summary[In the Markdown output, show only the result, outages, incidents and follow-up …]' \
            '*--out[Write report.md, .json, .html and .svg to this directory instead of printing th…]:out:_files' \
            '*--config[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:config:_files' \
            '*-c[The path of pawl.yaml. Defaults to \$PAWL_CONFIG, then ./pawl.yaml.]:c:_files' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
        serve)
          _arguments \
            '*:A fleet.yaml, or the pawl.yaml of each cluster.:_files' \
            '*--listen[The address and port to listen on. Overrides web_ui.listen.]:listen' \
            '--run[Also start runs as their waves become due, like pawl fleet run. For clusters th…]' \
            '--help[Display this message and exit.]' \
            '-h[Display this message and exit.]' \
            '--version[Display application version.]'

          ;;
      esac
      ;;
  esac
}
