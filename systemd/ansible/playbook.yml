# Applies the role to all hosts of an inventory, which has the role's variables. docs/guide/INSTALL.md has an example.
- name: Trimtab
  hosts: all
  become: true
  gather_facts: false
  roles:
    - trimtab
