<!--
  What programs commonly do with files. `infer`, `learn` and `explain` choose their paths by it.
  Each attribute is a list. In a name, `*` stands for any text.
-->
<idioms>
  <!-- Directories that are listed whole, and never more than that. -->
  <!-- Each renewal of a certificate adds files with new names. -->
  <whole path="/etc/letsencrypt/archive/* /var/lib/dehydrated/certs/*"/>
  <!-- A user's folders and indexes of mail come and go. -->
  <whole path="/home/*/Maildir /home/*/mail"/>
  <!-- sendmail runs in its caller's zone, and leaves the message here. -->
  <whole path="/var/spool/nullmailer /var/spool/postfix/maildrop"/>
  <!-- A git repository. -->
  <whole name="*.git"/>

  <!-- Trees of code, in which an upgrade changes any name. -->
  <code name="node_modules releases site-packages vendor"/>
  <!-- A virtualenv is known by its name, by a file in it, or by a path below it. Only its `parts` are code. -->
  <virtualenv name=".venv venv virtualenv" marker="pyvenv.cfg" holds="lib/python3*/site-packages"
              parts="bin include lib lib64 pyvenv.cfg share"/>
  <!-- A directory with one of these files holds an application's source. -->
  <application marker="app.py composer.json config.ru Gemfile index.php manage.py package.json pyproject.toml
                       requirements.txt server.js wsgi.py"
               source="*.js *.mjs *.php *.py *.pyc *.rb"/>
  <!-- These programs replace an application's code. The marker shows the top of a checkout. -->
  <deployment program="bundle composer git npm pip pip3 pnpm uv yarn" marker=".git"/>

  <!-- Directories of data, in which new names appear at any depth. -->
  <data name="attachments cache data files log logs media public sessions static storage temp tmp upload uploads var"/>
  <!-- SQLite makes these files beside its database when it first writes. -->
  <companions of="*.db *.sqlite *.sqlite3" ending="-journal -shm -wal"/>
  <!-- Python works without its cache of compiled modules, which lies among its code. -->
  <optional name="__pycache__"/>

  <!-- These programs look through /proc for another service's process. -->
  <process_check program="check_procs keepalived killall monit pgrep pidof pkill"/>
</idioms>
